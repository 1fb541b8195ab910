<?php

declare(strict_types=1);

namespace Disque;

use Throwable;

/**
 * Describes an exception for the dashboard.
 *
 * @internal
 */
final class Failure
{
    /** In bytes. The summary becomes an attribute, and must leave space for the trace in a reason. */
    private const LONGEST_SUMMARY = 1024;
    /** The server cuts a reason at 4 KiB, so more frames would be sent in vain. */
    private const MOST_FRAMES = 60;

    /** Returns the class and the message. */
    public static function summary(Throwable $error): string
    {
        $text = get_debug_type($error) . ': ' . $error->getMessage();
        $start = substr($text, 0, self::LONGEST_SUMMARY);
        // The cut may have split a character of UTF-8.
        return $start === $text ? $text : preg_replace('/[\xC0-\xFF][\x80-\xBF]*$/D', '', $start);
    }

    /** Returns the summary and a trace. Unlike PHP's, it starts at the `throw`, and shows no arguments. */
    public static function report(Throwable $error): string
    {
        $lines = [self::summary($error)];
        if ($error->getPrevious()) {
            $lines[] = 'Caused by ' . self::summary($error->getPrevious());
        }
        $lines[] = "#0 {$error->getFile()}({$error->getLine()})";
        foreach (array_slice($error->getTrace(), 0, self::MOST_FRAMES) as $index => $frame) {
            $place = isset($frame['file']) ? "{$frame['file']}({$frame['line']})" : '[internal function]';
            // The name of an anonymous class continues after a null byte.
            $class = explode("\0", $frame['class'] ?? '')[0] . ($frame['type'] ?? '');
            $lines[] = '#' . ($index + 1) . " $place: $class{$frame['function']}()";
        }
        return implode("\n", $lines);
    }
}
