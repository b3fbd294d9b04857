import { test } from 'tap';
import { nearestName } from '../../src/core/nearest-name.ts';

test('the suggestion is the closest known name', async (t) => {
  t.equal(nearestName('wbe', ['db', 'web']), 'web', 'a swap is one edit');
  t.equal(nearestName('web3x', ['web', 'web3']), 'web3');
  t.equal(nearestName('web3', ['web2', 'web1']), 'web1', 'the alphabet breaks a tie');
  t.equal(nearestName('cache', ['db', 'web']), undefined);
});
