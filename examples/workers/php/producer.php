<?php
// Adds a job for each address on standard input.
declare(strict_types=1);

require __DIR__ . '/connection.php';

$disque = new Connection();
while (($line = fgets(STDIN)) !== false) {
    $to = trim($line);
    // The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
    $key = bin2hex(random_bytes(16));
    $id = $disque->call('ADDJOB', 'emails', json_encode(['to' => $to]), 2000, 'DEDUP', $key, 'WINDOW', '2m');
    echo "added $id for $to\n";
}
