// A client for tests/failover.py: node failover.js sentinel|cluster ADDRESS...
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');

const TIMEOUT_MS = 2000;
const [kind, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((a) => ({ host: a.split(':')[0], port: Number(a.split(':')[1]) }));

const client =
  kind === 'sentinel'
    ? new Redis({
        sentinels: nodes,
        name: 'shop',
        failoverDetector: true,
        sentinelCommandTimeout: TIMEOUT_MS,
      })
    : new Redis.Cluster(nodes, {
        slotsRefreshInterval: TIMEOUT_MS,
        redisOptions: { commandTimeout: TIMEOUT_MS },
      });
client.on('error', (error) => console.error(error.message));

async function main() {
  for (; ; await sleep(50)) {
    try {
      await client.set('key', 'value');
      await client.incr('turns');
    } catch (error) {
      console.error(error.message);
    }
  }
}

main();
