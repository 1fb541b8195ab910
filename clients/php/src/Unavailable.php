<?php

declare(strict_types=1);

namespace Disque;

use RuntimeException;

/** No node has confirmed a command in time. The message names the cause at each node. */
final class Unavailable extends RuntimeException
{
}
