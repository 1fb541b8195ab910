"""Tasks that misbehave, for the drills."""

import os
import pathlib
import signal
import time

from disque.django import options
from django.tasks import task


@task
@options(attempts=1, time_limit=0.2)
def hang():
    time.sleep(600)


@task
@options(attempts=1)
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@task
def wait_for_file(path):
    while not pathlib.Path(path).exists():
        time.sleep(0.01)
