"""`manage.py disque_worker`, with the options that the other kinds take from their application."""

import sys

from django.core.management import execute_from_command_line
from steps import APP

grace = ["--grace", str(APP["grace"])] if "grace" in APP else []
execute_from_command_line([sys.argv[0], "disque_worker", "--threads", str(APP["slots"]), *grace, *sys.argv[1:]])
