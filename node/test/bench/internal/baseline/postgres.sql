-- The free space in each page lets PostgreSQL update a balance without touching the index (a HOT update).
CREATE TABLE accounts (
    id      bytea PRIMARY KEY,
    nonce   bigint NOT NULL,
    balance bigint NOT NULL
) WITH (fillfactor = 50);

-- The history makes retries idempotent. The ID of the database transaction stands in for a block height.
CREATE TABLE transactions (
    hash   bytea PRIMARY KEY,
    height bigint NOT NULL,
    body   bytea COMPRESSION lz4 NOT NULL
);

-- pay stores signed transactions, applies them to the accounts, and returns their height. It fails unless all of them
-- are valid.
--
-- The last four arrays contain one element per account. They are sorted by ID, so that concurrent calls lock rows in
-- the same order and cannot deadlock. The nonce is -1 for an account that only receives.
CREATE FUNCTION pay(hashes bytea[], bodies bytea[], ids bytea[], nonces bigint[], debits bigint[], credits bigint[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    account record;
    i int := 0;
BEGIN
    -- Write the history first, to hold the locks on the accounts as briefly as possible.
    INSERT INTO transactions SELECT unnest(hashes), txid_current(), unnest(bodies);
    FOR account IN
        INSERT INTO accounts AS a SELECT unnest(ids), (unnest(nonces) >= 0)::int, unnest(credits) - unnest(debits)
        ON CONFLICT (id) DO UPDATE SET nonce = a.nonce + excluded.nonce, balance = a.balance + excluded.balance
        RETURNING a.nonce, a.balance
    LOOP
        i := i + 1;
        CONTINUE WHEN nonces[i] < 0;
        IF account.nonce <> nonces[i] + 1 THEN
            RAISE 'the nonce is %, but the account''s next nonce is %', nonces[i], account.nonce - 1;
        ELSIF account.balance < credits[i] THEN
            RAISE 'the balance does not cover the amount';
        END IF;
    END LOOP;
    RETURN txid_current();
END $$;
