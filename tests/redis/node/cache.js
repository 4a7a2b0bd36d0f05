// Reads keys through the cache of node-redis, see tests/client_caches.py.
const readline = require('node:readline');
const { createClient } = require('redis');

async function main(address) {
  const client = createClient({ url: `redis://${address}`, RESP: 3, clientSideCache: {} });
  await client.connect();
  for await (const key of readline.createInterface({ input: process.stdin })) {
    console.log((await client.get(key)) ?? 'nil');
  }
  client.destroy();
}

main(process.argv[2]);
