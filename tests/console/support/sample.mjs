// The topics, clients and connectors of a small shop, for screenshots.

const TOPICS = { orders: 6, payments: 3, returns: 1, thumbnails: 1, "inventory.stock-levels": 3, "web.page-views": 6 };

function order(number) {
  const items = [{ sku: `SKU-${1000 + ((number * 37) % 900)}`, quantity: 1 + (number % 3), price: 19.9 }];
  const status = ["placed", "paid", "shipped"][number % 3];
  const value = { id: 40_000 + number, status, customer: `c-${(number * 7919) % 5000}`, items, gift: number % 7 === 0 };
  return `order-${value.id}\t${JSON.stringify(value)}\n`;
}

/** Fills a secured cluster, and keeps producing until it stops. `page` is logged in as the super user. */
export async function addSampleData(cluster, page) {
  for (const [name, partitions] of Object.entries(TOPICS)) {
    await cluster.cli(`topic create ${name} --partitions ${partitions} --config retention.ms=259200000`);
  }
  await cluster.cli("produce orders", "order 40017: paid\n<order id='40018'/>\n");
  await cluster.cli("produce payments", "amount;currency\n");
  const image = Buffer.from(`\x89PNG\0\0\0\rIHDR${"\0\x01\xfe@".repeat(20)}`, "latin1");
  await cluster.cli("produce thumbnails --raw", image);

  const producer = cluster.background("produce orders -K \\t -H source=checkout");
  let count = 0;
  setInterval(() => {
    const rate = 14 + 6 * Math.sin(Date.now() / 17_000) + 6 * Math.random();
    producer.stdin.write(Array.from({ length: rate }, () => order(count++)).join(""));
  }, 500).unref();
  for (const group of ["billing", "billing", "shipping"]) cluster.background(`consume orders --group ${group}`);
  await cluster.cli("consume orders --group fraud-review --from beginning --max 50");

  await cluster.addFileSink("payments-export", { topics: "payments" });
  await cluster.addFileSink("orders-archive", {
    topics: "orders",
    "key.converter": "StringConverter",
    "errors.tolerance": "all",
    "errors.deadletterqueue.topic.name": "dead-letters",
    "errors.deadletterqueue.context.headers.enable": "true",
  });

  for (const user of ["checkout", "billing"]) await cluster.cli(`user add ${user}`);
  await cluster.cli("acl allow checkout --produce orders");
  await cluster.cli("acl add billing read topic:orders group:billing");
  await cluster.cli("acl add billing all topic:web. --prefix --deny");

  // The node records a history from the first visit.
  for (const url of ["/groups/billing", "/connectors/orders-archive"]) await page.goto(url);
  await page.locator(".plot").first().waitFor();
}
