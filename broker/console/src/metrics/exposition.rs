//! Writes metric families with the `prometheus` crate's text encoder.

use std::fmt::Write as _;

use odeon_kernel::histogram::{BOUNDS_US, HistogramSnapshot};
use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// The text of one scrape. Each series is the values of its family's labels, and its own value.
#[derive(Debug, Default)]
pub(super) struct Exposition(String);

impl Exposition {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.gauges(name, help, [], value.into().map(|value| ([], value)));
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.counters(name, help, [], value.into().map(|value| ([], value)));
    }

    pub(super) fn gauges<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], f64)>,
    ) {
        let series = series.into_iter();
        let metrics = series.map(|(values, value)| gauge(labelled(&labels, &values), value));
        self.family(name, help, MetricType::GAUGE, metrics.collect());
    }

    pub(super) fn counters<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], f64)>,
    ) {
        let series = series.into_iter();
        let metrics = series.map(|(values, value)| counter(labelled(&labels, &values), value));
        self.family(name, help, MetricType::COUNTER, metrics.collect());
    }

    pub(super) fn histograms<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], HistogramSnapshot)>,
    ) {
        let series = series.into_iter();
        let metrics = series.map(|(values, counts)| histogram(labelled(&labels, &values), &counts));
        self.family(name, help, MetricType::HISTOGRAM, metrics.collect());
    }

    /// Appends families that another crate has encoded.
    pub(super) fn encoded(&mut self, text: &str) {
        self.0.push_str(text);
    }

    pub(super) fn take(&mut self) -> String {
        std::mem::take(&mut self.0)
    }

    fn family(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            // The encoder rejects a family without series. Its header still documents it.
            let kind = format!("{kind:?}").to_lowercase();
            let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        if let Err(error) = TextEncoder::new().encode_utf8(&[family], &mut self.0) {
            tracing::error!(name, %error, "failed to encode a metric");
        }
    }
}

fn labelled(names: &[&str], values: &[&str]) -> Metric {
    let pair = |(name, value): (&&str, &&str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    Metric::from_label(names.iter().zip(values).map(pair).collect())
}

fn gauge(mut metric: Metric, value: f64) -> Metric {
    let mut gauge = Gauge::default();
    gauge.set_value(value);
    metric.set_gauge(gauge);
    metric
}

fn counter(mut metric: Metric, value: f64) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(value);
    metric.set_counter(counter);
    metric
}

fn histogram(mut metric: Metric, counts: &HistogramSnapshot) -> Metric {
    let seconds = |micros: u64| micros as f64 / 1e6;
    let mut cumulative = 0;
    let buckets = BOUNDS_US.iter().zip(counts.buckets).map(|(bound, count)| {
        cumulative += count;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(seconds(*bound));
        bucket.set_cumulative_count(cumulative);
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(counts.count());
    histogram.set_sample_sum(seconds(counts.sum_us));
    metric.set_histogram(histogram);
    metric
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_label_value_cannot_end_its_quotes_or_its_line() {
        let mut out = Exposition::default();
        out.gauges("a", "Help.", ["group"], [(["x\"} 1\nup{b=\"\\"], 2.0)]);
        let series = r#"a{group="x\"} 1\nup{b=\"\\"} 2"#;
        let expected = format!("# HELP a Help.\n# TYPE a gauge\n{series}\n");
        assert_eq!(out.take(), expected);
    }

    #[test]
    fn buckets_are_cumulative_and_in_seconds() {
        let histogram = odeon_kernel::histogram::Histogram::new();
        histogram.observe(Duration::from_millis(1));
        histogram.observe(Duration::from_secs(60));
        let mut out = Exposition::default();
        out.histograms("a", "Help.", [], [([], histogram.snapshot())]);
        let text = out.take();
        assert!(text.contains("{le=\"0.0005\"} 0\na_bucket{le=\"0.001\"} 1\n"));
        assert!(text.ends_with("\"30\"} 1\na_bucket{le=\"+Inf\"} 2\na_sum 60.001\na_count 2\n"));
    }
}
