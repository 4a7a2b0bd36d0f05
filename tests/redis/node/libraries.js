// Uses one library through all nodes of a cluster: node libraries.js LIBRARY ADDRESS...
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');

const HOUR_S = 3600;
const HOUR_MS = 1000 * HOUR_S;
const [library, ...addresses] = process.argv.slice(2);
const clients = addresses.map((address) => new Redis(`redis://${address}`));

async function rateLimiter() {
  const { RateLimiterRedis, RateLimiterRes } = require('rate-limiter-flexible');
  const limiters = clients.map(
    (storeClient) => new RateLimiterRedis({ storeClient, points: 10, duration: HOUR_S }),
  );
  const [a, b, c] = limiters;
  const tries = await Promise.allSettled(
    Array.from({ length: 30 }, (_, i) => limiters[i % 3].consume('ann')),
  );
  const left = tries.filter((t) => t.value).map((t) => t.value.remainingPoints);
  assert.deepEqual(left.sort(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  assert.equal(tries.filter((t) => t.reason instanceof RateLimiterRes).length, 20);

  const state = await b.get('ann');
  assert.equal(state.consumedPoints, 30);
  assert.ok(state.msBeforeNext > 0 && state.msBeforeNext <= HOUR_MS);
  assert.equal((await c.reward('ann', 25)).remainingPoints, 5);
  assert.equal(await a.delete('ann'), true);
  assert.equal(await b.get('ann'), null);

  await a.block('bob', HOUR_S);
  await assert.rejects(b.consume('bob'), RateLimiterRes);
  await a.block('bob', 1);
  while (await c.get('bob')) await sleep(20);
  assert.equal((await b.consume('bob')).remainingPoints, 9);
}

// Versions 4 and 5 differ only in names. One cluster is one server for Redlock.
async function redlock(Redlock, release, refusal) {
  const patient = (client) =>
    new Redlock([client], { retryCount: -1, retryDelay: 5, retryJitter: 5 });
  const [a, b, c] = clients;

  // Increments by GET and SET get lost unless only one client at a time has the lock.
  await Promise.all(
    [...clients, ...clients].map(async (client) => {
      for (let i = 0; i < 5; i++) {
        const lock = await patient(client).acquire(['lock'], HOUR_MS);
        const seen = Number(await client.get('count'));
        await sleep(2);
        await client.set('count', seen + 1);
        await lock[release]();
      }
    }),
  );
  assert.equal(await a.get('count'), '30');
  assert.equal(await a.exists('lock'), 0);

  const impatient = (client) => new Redlock([client], { retryCount: 0 });
  let first = await impatient(a).acquire(['lock'], HOUR_MS);
  await assert.rejects(impatient(b).acquire(['lock'], HOUR_MS), { name: refusal });
  first = await first.extend(2 * HOUR_MS);
  assert.ok((await c.pttl('lock')) > HOUR_MS);
  first = await first.extend(100);
  const second = await patient(b).acquire(['lock'], HOUR_MS);
  await assert.rejects(first[release](), { name: refusal });
  assert.equal(await c.get('lock'), second.value);
  await assert.rejects(impatient(a).acquire(['other', 'lock'], HOUR_MS), { name: refusal });
  await second[release]();
  const both = await impatient(a).acquire(['other', 'lock'], HOUR_MS);
  assert.equal(await c.exists('other', 'lock'), 2);
  await both[release]();
  assert.equal(await c.exists('other', 'lock'), 0);
}

// A producer, a worker and a listener to the stream of events, each at its own node.
async function bullmq() {
  const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');
  const [a, b, c] = clients.map((client) => client.duplicate({ maxRetriesPerRequest: null }));
  const queue = new Queue('jobs', { connection: a });
  const flows = new FlowProducer({ connection: a });
  const events = new QueueEvents('jobs', { connection: b, lastEventId: '0' });
  const work = async (job) => {
    if (job.attemptsMade < job.data.failures) throw new Error('not yet');
    await job.updateProgress(50);
    const children = Object.values(await job.getChildrenValues());
    return children.reduce((sum, child) => sum + child, job.data.n);
  };
  const worker = new Worker('jobs', work, { connection: c, concurrency: 4 });
  const result = async (job) => (await job).waitUntilFinished(events);

  const numbers = Array.from({ length: 20 }, (_, n) => n);
  const jobs = await queue.addBulk(numbers.map((n) => ({ name: 'sum', data: { n } })));
  assert.deepEqual(await Promise.all(jobs.map(result)), numbers);
  assert.equal(await result(queue.add('sum', { n: 1 }, { delay: 100, priority: 3 })), 1);
  const retries = { attempts: 3, backoff: 20 };
  assert.equal(await result(queue.add('sum', { n: 2, failures: 2 }, retries)), 2);
  await assert.rejects(result(queue.add('sum', { n: 3, failures: 1 })), /not yet/);
  const step = (n, children) => ({ name: 'sum', queueName: 'jobs', data: { n }, children });
  assert.equal(await result((await flows.add(step(1, [step(2), step(4)]))).job), 7);

  await queue.pause();
  const held = await queue.add('sum', { n: 5 });
  await queue.resume();
  assert.equal(await result(held), 5);
  assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 26, failed: 1 });
  await Promise.all([worker, events, flows, queue].map((each) => each.close()));
  await Promise.all([a, b, c].map((client) => client.quit()));
}

// The worker starts when all jobs are due, so one script moves them all.
async function runDelayed(queue, startWorker) {
  const numbers = Array.from({ length: 1000 }, (_, n) => n);
  await queue.addBulk(numbers.map((n) => ({ name: 'late', data: { n }, opts: { delay: 200 } })));
  assert.equal(await queue.getDelayedCount(), 1000);
  await sleep(200);
  const done = [];
  const worker = startWorker(async (job) => void done.push(job.data.n));
  while ((await queue.getCompletedCount()) < 1000) await sleep(100);
  assert.deepEqual(
    done.sort((a, b) => a - b),
    numbers,
  );
  await Promise.all([worker.close(), queue.close()]);
}

async function bullmqDelayed() {
  const { Queue, Worker } = require('bullmq');
  const [a, b] = clients.map((client) => client.duplicate({ maxRetriesPerRequest: null, lazyConnect: true }));
  await runDelayed(new Queue('jobs', { connection: a }), (work) =>
    new Worker('jobs', work, { connection: b, concurrency: 8 }).on('error', assert.ifError),
  );
  await Promise.all([a.quit(), b.quit()]);
}

// One script removes so many jobs, with six keys for each.
const MANY = 2600;

async function addMany(queue) {
  for (let added = 0; added < MANY; added += 200) {
    await queue.addBulk(Array.from({ length: 200 }, () => ({ name: 'old', data: {} })));
  }
}

const jobKeys = () => clients[2].keys('bull:jobs:[0-9]*');

async function bullmqDrain() {
  const { Queue } = require('bullmq');
  const queue = new Queue('jobs', { connection: clients[0] });
  await addMany(queue);
  assert.equal((await jobKeys()).length, MANY);
  await queue.drain();
  assert.equal(await queue.getWaitingCount(), 0);
  assert.deepEqual(await jobKeys(), []);
  await queue.close();
}

// A queue has kept all finished jobs, until a job comes with `removeOnComplete`.
async function bullmqHistory() {
  const { Queue, Worker } = require('bullmq');
  const connection = clients[1].duplicate({ maxRetriesPerRequest: null });
  const queue = new Queue('jobs', { connection: clients[0] });
  await addMany(queue);
  const worker = new Worker('jobs', async () => 'done', { connection, concurrency: 16 });
  worker.on('error', assert.ifError).on('failed', (_, error) => assert.ifError(error));
  while ((await queue.getCompletedCount()) < MANY) await sleep(100);
  const last = await queue.add('new', {}, { removeOnComplete: 100 });
  while (!(await last.isCompleted())) await sleep(100);
  assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 100, failed: 0 });
  assert.equal((await jobKeys()).length, 100);
  await Promise.all([worker.close(), queue.close()]);
  await connection.quit();
}

// A job's result is an argument of a script, an item of a hash, and an entry of a stream.
async function bullmqResult() {
  const { Queue, QueueEvents, Worker } = require('bullmq');
  const result = require('crypto').randomBytes(10_000_000).toString('hex');
  const [a, b] = [1, 2].map((i) => clients[i].duplicate({ maxRetriesPerRequest: null }));
  const queue = new Queue('jobs', { connection: clients[0] });
  const events = new QueueEvents('jobs', { connection: a });
  await events.waitUntilReady();
  const worker = new Worker('jobs', async () => result, { connection: b });
  worker.on('error', assert.ifError).on('failed', (_, error) => assert.ifError(error));
  const job = await queue.add('report', {});
  assert.ok((await job.waitUntilFinished(events)) === result);
  assert.ok((await queue.getJob(job.id)).returnvalue === result);
  await Promise.all([worker.close(), events.close(), queue.close()]);
  await Promise.all([a.quit(), b.quit()]);
}

// BullMQ finds a page of a job's children with SSCAN, or with HSCAN once they have a result.
async function bullmqPages() {
  const { FlowProducer, Queue, Worker } = require('bullmq');
  const [total, size] = [650, 130];
  const flows = new FlowProducer({ connection: clients[0] });
  const children = Array.from({ length: total }, () => ({ name: 'part', queueName: 'parts' }));
  const { job } = await flows.add({ name: 'whole', queueName: 'wholes', children });
  const queue = new Queue('wholes', { connection: clients[1] });
  async function checkPages(type, field) {
    const ids = new Set();
    for (let start = 0; start < total; start += size) {
      const page = await queue.getDependencies(job.id, type, start, start + size - 1);
      assert.equal(page.items.length, size);
      page.items.forEach((item) => ids.add(item.id));
    }
    assert.equal(ids.size, total);
    const first = await job.getDependencies({ [field]: { count: 20 } });
    assert.equal(Object.keys(first[field]).length, 20);
  }
  await checkPages('pending', 'unprocessed');
  const connection = clients[2].duplicate({ maxRetriesPerRequest: null });
  const worker = new Worker('parts', async () => 1, { connection, concurrency: 50 });
  while ((await job.getDependenciesCount()).processed < total) await sleep(50);
  await checkPages('processed', 'processed');
  await Promise.all([worker.close(), queue.close(), flows.close()]);
  await connection.quit();
}

// Bull's scripts publish its events. A producer gets the results that way.
async function bull() {
  const Bull = require('bull');
  const at = (node, name) => new Bull(name, `redis://${addresses[node]}`).on('error', assert.ifError);
  const [producer, worker] = [at(0, 'jobs'), at(1, 'jobs')];
  worker.process(4, async (job) => {
    if (job.attemptsMade < job.data.failures) throw new Error('not yet');
    return 2 * job.data.n;
  });
  const result = async (data, options) => (await producer.add(data, options)).finished();
  for (let n = 0; n < 20; n++) assert.equal(await result({ n }), 2 * n);
  assert.equal(await result({ n: 1, failures: 2 }, { attempts: 3, backoff: 20 }), 2);
  await assert.rejects(result({ n: 1, failures: 1 }), /not yet/);
  assert.deepEqual([await producer.getCompletedCount(), await producer.getFailedCount()], [21, 1]);
  await Promise.all([producer.close(), worker.close()]);

  await runDelayed(at(0, 'later'), (work) => {
    const late = at(2, 'later');
    late.process('late', 8, work);
    return late;
  });
}

const checks = {
  bull,
  'bullmq-delayed': bullmqDelayed,
  'bullmq-drain': bullmqDrain,
  'bullmq-history': bullmqHistory,
  'bullmq-pages': bullmqPages,
  'bullmq-result': bullmqResult,
  bullmq,
  'rate-limiter-flexible': rateLimiter,
  'redlock-4': () => redlock(require('redlock'), 'unlock', 'LockError'),
  'redlock-5': () => redlock(require('redlock-5').default, 'release', 'ExecutionError'),
};

async function main() {
  await clients[0].flushall();
  await checks[library]();
  await Promise.all(clients.map((client) => client.quit()));
  console.log(`ok ${library}`);
}

main();
