// kafkajs produces and consumes over SASL_SSL with each mechanism.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const { CA, NODE_CHECK_DIR, SASL_SSL, SCRAM_USER } = process.env;
const { Kafka, logLevel } = createRequire(`${NODE_CHECK_DIR}/`)('kafkajs');

const now = Math.floor(Date.now() / 1000);
const token = [{ alg: 'none' }, { sub: 'alice', iat: now, exp: now + 600 }]
  .map((part) => `${Buffer.from(JSON.stringify(part)).toString('base64url')}.`)
  .join('');
const logins = [
  { mechanism: 'plain', username: 'alice', password: 'alice-secret' },
  { mechanism: 'scram-sha-256', username: SCRAM_USER, password: 'scram-secret' },
  { mechanism: 'scram-sha-512', username: SCRAM_USER, password: 'scram-secret' },
  { mechanism: 'oauthbearer', oauthBearerProvider: async () => ({ value: token }) },
];

async function roundTrip(sasl) {
  const kafka = new Kafka({
    brokers: [SASL_SSL],
    ssl: { ca: [readFileSync(CA)] },
    sasl,
    // With a threshold above the session's lifetime, kafkajs re-authenticates more often than a broker allows.
    reauthenticationThreshold: 2000,
    logLevel: logLevel.NOTHING,
  });
  const topic = `kafkajs-${sasl.mechanism}-${SCRAM_USER}`;
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ value: 'one' }] });
  await producer.disconnect();
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 200 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const value = await new Promise((resolve, reject) => {
    consumer.run({ eachMessage: async ({ message }) => resolve(String(message.value)) }).catch(reject);
  });
  await consumer.disconnect();
  if (value !== 'one') throw new Error(`consumed ${value}`);
}

for (const sasl of logins) {
  const name = `kafkajs ${sasl.mechanism.toUpperCase()}`;
  await roundTrip(sasl).then(
    () => console.log(`ok ${name}`),
    (error) => console.log(`FAIL ${name}\t${error.message}`),
  );
}
process.exit(0);
