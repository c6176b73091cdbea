SET client_min_messages = warning;
DROP SCHEMA IF EXISTS ottla_example CASCADE;
CREATE SCHEMA ottla_example;

-- The source: the wholesale system inserts a row for each sale.
CREATE TABLE ottla_example.outbox (
    id       text PRIMARY KEY,
    item     text NOT NULL,
    cents    integer NOT NULL,
    currency text NOT NULL DEFAULT 'EUR',
    sent     boolean NOT NULL DEFAULT false
);

-- The target.
CREATE TABLE ottla_example.sales (
    id       text PRIMARY KEY,
    item     text NOT NULL,
    cents    integer NOT NULL,
    currency text NOT NULL
);
