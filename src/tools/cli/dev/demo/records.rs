//! Generates the records of the demo. Each function takes a sequence number and a timestamp.

use ottla_notation::times::format_time;
use rand::{random, random_range, random_ratio};
use serde_json::{Value, json};

/// The carrier that is never available, so that its shipments exhaust their deliveries.
pub(super) const UNAVAILABLE_CARRIER: &str = "overseas-freight";

/// The SKU, name and price in cents of each product.
const PRODUCTS: [(&str, &str, i64); 8] = [
    ("KET-100", "Gooseneck kettle", 5900),
    ("GRI-210", "Hand grinder", 8450),
    ("BEA-250", "Espresso beans, 250 g", 1190),
    ("BEA-251", "Filter beans, 250 g", 1290),
    ("MUG-030", "Stoneware mug", 1600),
    ("FIL-100", "Paper filters, 100 pack", 490),
    ("SCA-500", "Brewing scale", 3995),
    ("PRE-800", "French press", 2750),
];
/// The city, country and postal code of each address.
const ADDRESSES: [(&str, &str, &str); 6] = [
    ("Amsterdam", "NL", "1012 AB"),
    ("Berlin", "DE", "10115"),
    ("Dublin", "IE", "D02 X285"),
    ("Lisbon", "PT", "1100-148"),
    ("Málaga", "ES", "29015"),
    ("Paris", "FR", "75011"),
];

/// A record to produce.
pub(super) struct DemoRecord {
    pub(super) key: Option<String>,
    /// The value, or `None` for a tombstone.
    pub(super) value: Option<String>,
    pub(super) headers: Vec<(&'static str, String)>,
}

fn json_record(key: String, source: &str, value: &Value) -> DemoRecord {
    DemoRecord {
        key: Some(key),
        value: Some(value.to_string()),
        headers: vec![
            ("source", source.to_owned()),
            ("trace-id", format!("{:016x}", random::<u64>())),
        ],
    }
}

fn pick<T: Copy>(choices: &[T]) -> T {
    choices[random_range(0..choices.len())]
}

fn rfc3339(time_ms: i64) -> String {
    format_time(time_ms).replace(' ', "T") + "Z"
}

fn order_id(number: i64) -> String {
    format!("order-{}", 100_000 + number)
}

fn customer_id() -> String {
    format!("customer-{}", random_range(1000..1200))
}

pub(super) fn page_view(_: i64, time_ms: i64) -> DemoRecord {
    let product = format!("/products/{}", pick(&PRODUCTS).0);
    let customer = customer_id();
    let value = json!({
        "customer_id": customer,
        "path": pick(&["/", "/search", "/cart", "/checkout", &product, &product]),
        "device": pick(&["phone", "phone", "desktop", "tablet"]),
        "country": pick(&ADDRESSES).1,
        "load_ms": random_range(40..900),
        "viewed_at": rfc3339(time_ms),
    });
    json_record(customer, "storefront", &value)
}

pub(super) fn order(number: i64, time_ms: i64) -> DemoRecord {
    let (mut items, mut total_cents) = (Vec::new(), 0);
    let first = random_range(0..PRODUCTS.len());
    let products = PRODUCTS.iter().cycle().skip(first);
    for (sku, name, cents) in products.take(random_range(1..=3)) {
        let quantity: i64 = pick(&[1, 1, 1, 2, 3]);
        total_cents += cents * quantity;
        items.push(json!({"sku": sku, "name": name, "quantity": quantity, "price_cents": cents}));
    }
    let (city, country, _) = pick(&ADDRESSES);
    let value = json!({
        "order_id": order_id(number),
        "status": pick(&["placed", "paid", "paid", "paid", "shipped", "canceled"]),
        "customer": {"id": customer_id(), "city": city, "country": country},
        "items": items,
        "total_cents": total_cents,
        "currency": "EUR",
        "coupon": random_ratio(1, 5).then_some("WELCOME10"),
        "is_gift": random_ratio(1, 10),
        "placed_at": rfc3339(time_ms),
    });
    json_record(order_id(number), "checkout", &value)
}

pub(super) fn payment(number: i64, _: i64) -> DemoRecord {
    let value = json!({
        "payment_id": format!("pay-{:08x}", random::<u32>()),
        "order_id": order_id(number),
        "amount_cents": pick(&PRODUCTS).2 + pick(&PRODUCTS).2,
        "currency": "EUR",
        "method": pick(&["CARD", "CARD", "TRANSFER", "WALLET"]),
        "risk_score": random_range(0..100),
    });
    json_record(order_id(number), "payments", &value)
}

/// The faulty shipments follow a fixed pattern, so that the first dead letter appears at once.
pub(super) fn shipment(number: i64, _: i64) -> DemoRecord {
    let (city, country, postal_code) = pick(&ADDRESSES);
    let carrier = match number % 40 {
        3 => UNAVAILABLE_CARRIER,
        _ => pick(&["city-couriers", "parcel-express", "postal-service"]),
    };
    let postal_code = (number % 40 != 1).then_some(postal_code);
    let value = json!({
        "order_id": order_id(number),
        "carrier": carrier,
        "address": {"city": city, "country": country, "postal_code": postal_code},
        "weight_grams": random_range(200..4000),
    });
    json_record(order_id(number), "warehouse", &value)
}

pub(super) fn stock_level(_: i64, time_ms: i64) -> DemoRecord {
    let (sku, name, _) = pick(&PRODUCTS);
    let warehouse = pick(&["north", "south", "west"]);
    let value = json!({
        "sku": sku,
        "name": name,
        "warehouse": warehouse,
        "in_stock": random_range(0..500),
        "counted_at": rfc3339(time_ms),
    });
    let mut record = json_record(format!("{warehouse}/{sku}"), "warehouse", &value);
    if random_ratio(1, 20) {
        record.value = None;
    }
    record
}

pub(super) fn log_line(_: i64, time_ms: i64) -> DemoRecord {
    let (level, status) = match random_range(0..40) {
        0 => ("ERROR", 503),
        1..=3 => ("WARN", 404),
        _ => ("INFO", 200),
    };
    let request = pick(&["GET /api/products", "GET /api/cart", "POST /api/orders"]);
    let (time, took) = (rfc3339(time_ms), random_range(2..250));
    DemoRecord {
        key: None,
        value: Some(format!("{time} {level} {request} {status} {took}ms")),
        headers: vec![("host", format!("web-{}", random_range(1..=3)))],
    }
}
