<?php

declare(strict_types=1);

namespace App;

enum Lane: string
{
    case Fast = 'fast';
}
