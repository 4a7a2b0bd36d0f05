// BullMQ with its default settings.
'use strict';

const fs = require('node:fs');
const readline = require('node:readline');
const { Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const connection = new Redis(`redis://${process.env.ADDRESS}`, { maxRetriesPerRequest: null });

async function produce() {
  const queue = new Queue('jobs', { connection });
  const padding = 'x'.repeat(Number(process.env.PADDING ?? 100));
  const options = process.env.REMOVES ? { removeOnComplete: true } : {};
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const refused = (error) => {
      if (!error.message.startsWith('OOM')) throw error;
      console.log(line);
    };
    if (line) await queue.add('finish', { number: Number(line), padding }, options).catch(refused);
    else console.log();
  }
}

function work() {
  let pipe;
  const finish = async (job) => {
    if (!pipe) console.error('first job');
    pipe ??= fs.openSync(process.env.FINISHED, 'w');
    fs.writeSync(pipe, `${job.data.number}\n`);
  };
  new Worker('jobs', finish, { connection }).on('error', console.error);
}

({ produce, work })[process.argv[2]]();
