// kafkajs produces and consumes over SASL_SSL with each mechanism, and with a client certificate.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const { CA, CLIENT, MTLS, NODE_CHECK_DIR, SASL_SSL, SCRAM_USER } = process.env;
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

const ca = [readFileSync(CA)];
const cases = [
  ...logins.map((sasl) => [sasl.mechanism.toUpperCase(), { brokers: [SASL_SSL], ssl: { ca }, sasl }]),
  [
    'certificate',
    { brokers: [MTLS], ssl: { ca, cert: readFileSync(`${CLIENT}.pem`), key: readFileSync(`${CLIENT}.key`) } },
  ],
];

async function roundTrip(login, connection) {
  const kafka = new Kafka({
    ...connection,
    // With a threshold above the session's lifetime, kafkajs re-authenticates more often than a broker allows.
    reauthenticationThreshold: 2000,
    logLevel: logLevel.NOTHING,
  });
  const topic = `${login}-kafkajs-${SCRAM_USER}`;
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

for (const [login, connection] of cases) {
  const name = `kafkajs ${login}`;
  await roundTrip(login, connection).then(
    () => console.log(`ok ${name}`),
    (error) => console.log(`FAIL ${name}\t${error.message}`),
  );
}
process.exit(0);
