"""The parts of the transactional outbox, which `disque.sqlalchemy` exports."""
