<?php

declare(strict_types=1);

// Evaluates each line of the input, which is PHP code as a JSON string, and prints its result or its exception.
while ($line = fgets(STDIN)) {
    try {
        $reply = ['result' => eval(json_decode($line) . ';')];
    } catch (Throwable $error) {
        $reply = ['error' => $error::class . ': ' . $error->getMessage()];
    }
    echo json_encode($reply, JSON_INVALID_UTF8_SUBSTITUTE), "\n";
}
