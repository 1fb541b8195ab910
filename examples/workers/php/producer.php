<?php
// Adds a job for each address on standard input.
declare(strict_types=1);

require __DIR__ . '/connection.php';

$disque = new Connection();
while (($line = fgets(STDIN)) !== false) {
    $to = trim($line);
    // The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
    $id = $disque->call('ADDJOB', 'emails', json_encode(['to' => $to]), 2000, 'DEDUP', "welcome:$to", 'WINDOW', '2m');
    echo "added $id for $to\n";
}
