-- The checks keep out rows that the cluster would refuse, because such a row stops the relay.
CREATE TABLE outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    path text NOT NULL CHECK (path ~ '^orders(/[A-Za-z0-9_-]+){1,8}$' AND length(path) <= 200),
    value jsonb NOT NULL CHECK (octet_length(value::text) <= 100000)
);

CREATE TABLE inbox (
    job text PRIMARY KEY,
    path text NOT NULL,
    value jsonb NOT NULL,
    position text NOT NULL
);

SELECT pg_create_logical_replication_slot('quorate', 'wal2json');
