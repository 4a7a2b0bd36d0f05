// Starts a worker on each of the given nodes, and checks that getWorkers finds all through each.
const assert = require('node:assert');
const { Queue, Worker } = require('bullmq');

async function main(addresses) {
  const options = addresses.map((address) => {
    const [host, port] = address.split(':');
    return { connection: { host, port: Number(port) } };
  });
  const workers = options.map((one) => new Worker('mail', async () => {}, one));
  await Promise.all(workers.map((worker) => worker.waitUntilReady()));
  for (const one of options) {
    const queue = new Queue('mail', one);
    assert.equal((await queue.getWorkers()).length, workers.length);
    await queue.close();
  }
  await Promise.all(workers.map((worker) => worker.close()));
}

main(process.argv.slice(2));
