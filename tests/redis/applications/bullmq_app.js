// A BullMQ worker that also sends jobs.
'use strict';

const fs = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const connection = require('./connection.cjs');

const finish = async (job) => fs.appendFileSync('turns', `${job.data.sent}\n`);
new Worker('jobs', finish, { connection }).on('error', console.error);

async function produce() {
  const queue = new Queue('jobs', { connection }).on('error', console.error);
  for (; ; await sleep(200)) {
    const sent = Date.now() / 1000;
    const confirm = () => fs.appendFileSync('confirmed', `${sent}\n`);
    await queue.add('finish', { sent }).then(confirm, (error) => {
      if (!/NOREPLICAS|UNKNOWN/.test(error.message)) throw error; // its node may be cut off
    });
  }
}

produce();
