INSERT INTO ottla_example.outbox (id, item, cents) VALUES
    ('wholesale-1', 'crate of tea', 24000),
    ('wholesale-2', 'sack of coffee', 41000);
