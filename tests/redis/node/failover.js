// A client for tests/failover.py: node failover.js ioredis|node-redis sentinel|cluster ADDRESS...
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');

const TIMEOUT_MS = 2000;
const [library, kind, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((a) => ({ host: a.split(':')[0], port: Number(a.split(':')[1]) }));
const pings = { pingInterval: TIMEOUT_MS / 2, socket: { socketTimeout: TIMEOUT_MS } };

const clients = {
  'ioredis sentinel': () =>
    new Redis({
      sentinels: nodes,
      name: 'shop',
      failoverDetector: true,
      sentinelCommandTimeout: TIMEOUT_MS,
    }),
  'ioredis cluster': () =>
    new Redis.Cluster(nodes, {
      slotsRefreshInterval: TIMEOUT_MS,
      redisOptions: { commandTimeout: TIMEOUT_MS },
    }),
  'node-redis sentinel': () =>
    require('redis').createSentinel({
      sentinelRootNodes: nodes,
      name: 'shop',
      nodeClientOptions: pings,
      sentinelClientOptions: pings,
    }),
  'node-redis cluster': () =>
    require('redis').createCluster({
      rootNodes: nodes.map((socket) => ({ socket })),
      topologyRefreshOnReconnectionAttemptStrategy: 1,
      defaults: { ...pings, socket: { ...pings.socket, reconnectStrategy: 100 } },
    }),
};
const client = clients[`${library} ${kind}`]();
client.on('error', (error) => console.error(error.message));

async function main() {
  for (; ; await sleep(50)) {
    try {
      if (library === 'node-redis' && !client.isOpen) await client.connect();
      await client.set('key', 'value');
      await client.incr('turns');
    } catch (error) {
      console.error(error.message);
    }
  }
}

main();
