<?php

declare(strict_types=1);

require 'Symfony/Bundle/FrameworkBundle/autoload.php';
require 'Symfony/Component/Console/autoload.php';
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Yaml/autoload.php';
require __DIR__ . '/vendor/autoload.php';

return new App\Kernel('prod', false);
