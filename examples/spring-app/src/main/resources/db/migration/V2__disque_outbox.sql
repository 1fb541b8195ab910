CREATE TABLE IF NOT EXISTS disque_outbox (
    id bigserial PRIMARY KEY,
    queue text NOT NULL,
    job text NOT NULL,
    created timestamptz NOT NULL,
    due timestamptz,
    error text
);
