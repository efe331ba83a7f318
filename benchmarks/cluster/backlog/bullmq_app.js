// A BullMQ worker or, given a file of job names, their producer.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const { JOBS_NODES, JOBS_SERVICE: SERVICE, JOBS_LEDGER, JOBS_MS } = process.env;
const NODES = JSON.parse(JOBS_NODES);
const timeouts = { connectTimeout: 2000, sentinelCommandTimeout: 2000, socketTimeout: 15000 };
let connection = { name: SERVICE, sentinels: NODES, ...timeouts };
if (!SERVICE) connection = { ...NODES[0], ...timeouts };

async function perform({ name }) {
  await sleep(Number(JOBS_MS));
  fs.appendFileSync(JOBS_LEDGER, `${name} ${Date.now() / 1000}\n`);
}

async function produce(names) {
  const queue = new Queue("jobs", { connection });
  for (const name of names) await queue.add(name, {}, { jobId: name, removeOnComplete: true });
  await queue.close();
}

if (process.argv[2]) {
  produce(fs.readFileSync(process.argv[2], "utf8").split("\n"));
} else {
  new Worker("jobs", perform, { connection }).on("error", (error) => console.error(String(error)));
}
