<?php

declare(strict_types=1);

use App\Message;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Stamp\DelayStamp;

$kernel = require __DIR__ . '/bootstrap.php';
$kernel->boot();
class_alias(Message::class, 'Message');
class_alias(Envelope::class, 'Envelope');
class_alias(DelayStamp::class, 'DelayStamp');
$container = $kernel->getContainer();
$bus = $container->get('bus');
require __DIR__ . '/../evaluate.php';
