<?php
// Adds a job for each address on standard input.
declare(strict_types=1);

require __DIR__ . '/connection.php';

$disque = new Connection();
while (($line = fgets(STDIN)) !== false) {
    $to = trim($line);
    // For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
    $token = bin2hex(random_bytes(16));
    $id = $disque->call('ADDJOB', 'emails', json_encode(['to' => $to]), 2000, 'ONCE', $token);
    echo "added $id for $to\n";
}
