INSERT INTO ottla_example.outbox (id, item, cents, currency) VALUES
    ('wholesale-3', 'box of filters', 5200, 'CHF'),
    ('wholesale-4', 'crate of cocoa', 33000, 'USD');
