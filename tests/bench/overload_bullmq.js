// The BullMQ producers of overload.py:  node overload_bullmq.js TIMEOUT_MS PRODUCERS ADDRESS...
//
// Connects so many producers to each address, and prints an address of its own for each.
// A connection of overload_load.c takes a producer, and each of its lines adds a job.
// A producer disconnects after a timeout, and reconnects for its next job.
'use strict';

const { once } = require('node:events');
const net = require('node:net');
const { Queue } = require('bullmq');
const Redis = require('ioredis');

const [timeoutMs, count, ...addresses] = process.argv.slice(2);
const ignore = () => {}; // the add fails too

function newProducer(address) {
  const connection = new Redis(`redis://${address}`, { retryStrategy: null, disconnectTimeout: 0 });
  return { connection, queue: new Queue('jobs', { connection }).on('error', ignore) };
}

function serve(socket, { connection, queue }) {
  socket.on('error', ignore).on('data', async (line) => {
    if (connection.status === 'end') connection.connect().catch(ignore);
    const timer = setTimeout(() => connection.disconnect(), Number(timeoutMs));
    try {
      await queue.add('job', { text: String(line) });
      socket.write('+OK\r\n');
    } catch (error) {
      socket.write(`-${error.message}\r\n`);
    }
    clearTimeout(timer);
  });
}

async function listen(address) {
  const producers = Array.from({ length: Number(count) }, () => newProducer(address));
  await Promise.all(producers.map(({ queue }) => queue.add('job', {})));
  const server = net.createServer({ noDelay: true }, (socket) => serve(socket, producers.pop()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${server.address().port}`;
}

async function main() {
  const own = [];
  for (const address of addresses) own.push(await listen(address));
  console.log(own.join(' '));
}

main();
