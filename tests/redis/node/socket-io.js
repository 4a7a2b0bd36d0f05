// One Socket.IO server and one client at each node: node socket-io.js ADAPTER ADDRESS...
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const http = require('node:http');
const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');
const { Server } = require('socket.io');
const { io: connect } = require('socket.io-client');

const PATIENCE_MS = 50000;
const [adapter, ...addresses] = process.argv.slice(2);

const adapters = {
  redis: (client) =>
    require('@socket.io/redis-adapter').createAdapter(client, client.duplicate(), {
      requestsTimeout: PATIENCE_MS,
    }),
  sharded: (client) =>
    require('@socket.io/redis-adapter').createShardedAdapter(client, client.duplicate()),
  streams: (client) => require('@socket.io/redis-streams-adapter').createAdapter(client),
};

async function start(address, number) {
  const listener = http.createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const server = new Server(listener, { adapter: adapters[adapter](new Redis(`redis://${address}`)) });
  server.on('number', (answer) => answer(number));
  const socket = connect(`http://127.0.0.1:${listener.address().port}`);
  socket.on('number', (answer) => answer(number));
  await once(socket, 'connect');
  return { server, socket };
}

async function main() {
  const all = await Promise.all(addresses.map(start));
  const numbers = all.map((_, i) => i);
  const ids = all.map(({ socket }) => socket.id).sort();
  for (const { server } of all) {
    while ((await server.of('/').adapter.serverCount()) < all.length) await sleep(50);
  }
  for (const [i, { server }] of all.entries()) {
    assert.deepEqual((await server.fetchSockets()).map((socket) => socket.id).sort(), ids);
    assert.deepEqual((await server.timeout(PATIENCE_MS).emitWithAck('number')).sort(), numbers);
    const others = numbers.filter((number) => number !== i);
    assert.deepEqual((await server.serverSideEmitWithAck('number')).sort(), others);
    const heard = all.map(({ socket }) => once(socket, 'news'));
    server.emit('news', Buffer.from([i]));
    for (const [bytes] of await Promise.all(heard)) assert.deepEqual([...bytes], [i]);
  }
  console.log(`ok ${adapter}`);
  process.exit(0);
}

main();
