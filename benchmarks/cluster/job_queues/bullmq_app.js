// A BullMQ worker or producer, as the argument says. It does what job.py does for Python.
const fs = require("node:fs");
const readline = require("node:readline");
const { Queue, QueueEvents, Worker } = require("bullmq");

const { hostname: host, port } = new URL(process.env.JOBS_URL);
const connection = { host, port: Number(port) };
const ledger = process.env.JOBS_LEDGER;
const report = (error) => console.error(String(error));

async function perform({ name }) {
  const fails =
    name.endsWith("-retried") && !fs.readFileSync(ledger, "utf8").includes(`${name} failed`);
  fs.appendFileSync(ledger, `${name} ${fails ? "failed" : "done"} ${Date.now() / 1000}\n`);
  if (fails) throw new Error("the first attempt fails");
  return name.toUpperCase();
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", report);
  const jobs = new Map();
  let events;
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [verb, name, delay_s] = line.split(" ");
    try {
      if (verb === "enqueue") {
        const backoff = { type: "fixed", delay: 100 };
        const options = { jobId: name, delay: delay_s * 1000, attempts: 4, backoff };
        jobs.set(name, await queue.add(name, {}, options));
        console.log("ok");
      } else {
        events ??= new QueueEvents("jobs", { connection, lastEventId: "0" }).on("error", report);
        console.log(await jobs.get(name).waitUntilFinished(events, 60000));
      }
    } catch (error) {
      report(error);
      console.log("error");
    }
  }
  process.exit();
}

if (process.argv[2] === "worker") {
  const options = { connection, lockDuration: 10000, stalledInterval: 5000 };
  new Worker("jobs", perform, options).on("error", report);
} else {
  produce();
}
