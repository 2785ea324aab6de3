-- The checks show an application its mistake at once. The relay waits at a path that rules.txt does not permit.
CREATE TABLE outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    path text NOT NULL CHECK (path ~ '^orders(/[A-Za-z0-9_-]+){1,8}$' AND length(path) <= 200),
    value jsonb NOT NULL CHECK (octet_length(value::text) <= 100000)
);

-- The relay copies a row here if the cluster cannot accept it. `lsn` is the log position of its commit.
CREATE TABLE outbox_refused (
    lsn pg_lsn,
    id bigint,
    path text NOT NULL,
    value text NOT NULL,
    reason text NOT NULL,
    PRIMARY KEY (lsn, id)
);

CREATE TABLE inbox (
    job text PRIMARY KEY,
    path text NOT NULL,
    value jsonb NOT NULL,
    position text NOT NULL
);

CREATE PUBLICATION quorate FOR TABLE outbox WITH (publish = 'insert');
SELECT pg_create_logical_replication_slot('quorate', 'pgoutput');
