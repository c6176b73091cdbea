//! Explores thread interleavings of requests with the sampler that retires an idle traffic meter.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::sync::explore;
use ottla_metrics::TrafficSampler;
use shuttle::thread;

const SECOND: Duration = Duration::from_secs(1);
const WINDOW_SAMPLES: usize = 5;

#[test]
fn traffic_that_interleaves_with_a_meters_retirement_is_sampled_exactly_once() {
    explore(|| {
        let sampler = Arc::<TrafficSampler>::default();
        let meter = sampler.connection_meter("client", "User:ann");
        meter.produced(1, 1);
        (0..WINDOW_SAMPLES).for_each(|_| sampler.sample(0, SECOND));

        // Without these requests, the next sample would retire the meter.
        let requests = [(); 2].map(|()| {
            let meter = Arc::clone(&meter);
            thread::spawn(move || meter.fetched(100, 1))
        });
        sampler.sample(0, SECOND);
        for request in requests {
            request.join().unwrap();
        }
        sampler.sample(0, SECOND);

        let clients = sampler.busiest_clients(usize::MAX);
        let listed: Vec<_> = clients.iter().map(|it| it.connections).collect();
        assert_eq!(listed, [1]);
        // The window has one sample if the meter was retired and listed again, and else five.
        let rates = clients[0].rates;
        assert!([200.0, 40.0].contains(&rates.fetched_bytes), "{rates:?}");
        assert_eq!(rates.produced_bytes, 0.0);
    });
}
