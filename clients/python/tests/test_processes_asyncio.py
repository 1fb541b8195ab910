"""The tests of worker processes with asyncio. In a module of their own, they run beside those with threads."""

import disque.asyncio
import test_processes


class Asyncio(test_processes.Threads):
    package = disque.asyncio
