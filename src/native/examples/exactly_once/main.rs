//! Copies each record of a topic exactly once, until it is killed:
//! `exactly_once FROM TO GROUP ID [HOST:PORT,…]`.
//!
//! Instances with the same GROUP share the work. Each needs a transactional ID of its own, and
//! keeps it over a restart. A record keeps its partition, so TO needs as many partitions as FROM.

mod copier;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    copier::run(std::env::args().skip(1)).await
}
