import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Estimator } from '../dist/hedge.js';

test('an outage at most doubles the hedging delay, and an idle client forgets it', (t) => {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const estimator = new Estimator();
  for (const expected of [500, 1000, 2000, 3000]) {
    estimator.observe(60_000, estimator.delayMs());
    assert.equal(estimator.delayMs(), expected);
  }
  now += 20_000;
  assert.equal(estimator.delayMs(), 250);
});
