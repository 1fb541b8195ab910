"""The parts of Celery's broker and result backend."""
