// The steps of client_libraries.py with KafkaJS.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { CompressionTypes, Kafka } = require("kafkajs");

const [step, name] = process.argv.slice(2);
const kafka = new Kafka({
  brokers: process.env.BOOTSTRAP.split(","),
  ssl: { ca: [fs.readFileSync(process.env.AUTHORITY)] },
  sasl: { mechanism: "scram-sha-512", username: name, password: process.env.PASSWORD },
});

// Each send has one partition. When KafkaJS retries a send, it skips the brokers that have answered
// (responsePerBroker in sendMessages.js). If such a broker has taken over a failed partition, the
// records of that partition are never sent again, and the send still succeeds.
async function sendTen(sender, prefix, first) {
  const values = Array.from({ length: 10 }, (_, index) => `${prefix}${first + index}`);
  const messages = values.map((value) => ({ key: value.at(-1), value, headers: { echo: value.repeat(20) } }));
  for (const message of messages) {
    await sender.send({ topic: name, compression: CompressionTypes.GZIP, messages: [message] });
  }
}

async function create() {
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ topics: [{ topic: name, numPartitions: 3, replicationFactor: 3 }] });
  await admin.disconnect();
}

async function produce() {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();

  for (let count = 0; !fs.existsSync("produce.stop"); count += 10) {
    await sendTen(producer, "", count);
    console.log(`acknowledged ${count + 10}`);
    await sleep(20);
  }
  await producer.disconnect();
}

async function consume() {
  const consumer = kafka.consumer({ groupId: name });
  await consumer.connect();
  await consumer.subscribe({ topics: [name], fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => console.log(`record ${message.key} ${message.headers.echo} ${message.value}`),
  });

  while (!fs.existsSync("consume.stop")) await sleep(100);
  await consumer.disconnect();
}

async function transact() {
  const producer = kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();

  for (const label of ["first", "aborted", "last"]) {
    const transaction = await producer.transaction();
    await sendTen(transaction, `${label}-`, 0);
    if (label === "aborted") await transaction.abort();
    else await transaction.commit();
  }
  await producer.disconnect();
}

const steps = { create, produce, consume, transact };
steps[step]();
