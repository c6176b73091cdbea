/** The test needs something that only Kafka's own broker has. An Error, so that retry loops do not swallow it. */
class NotApplicable extends Error {
    NotApplicable(String need) {
        super(need);
    }
}
