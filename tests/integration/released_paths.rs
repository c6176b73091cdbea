//! The public paths of the releases up to 0.3.0. The compiler checks that they resolve, but not
//! their signatures, fields or methods. Never remove a name from this file.
//!
//! Five paths of the first 0.1.0 build (`5cbd310`) have been missing since the second (`512a19d`):
//! - Removed: `log::retention::purge_point`, `protocol::batch::stamp_log_append_time` and
//!   `protocol::record::walk`.
//! - Private: `server::connection::serve` and `server::dispatch::dispatch`.
//!
//! Items that need a test feature of an internal crate, such as `replica::test_kit`, are not kept.

#![allow(
    deprecated,
    clippy::unsafe_removed_from_name,
    unused_imports,
    reason = "the paths only have to resolve"
)]

use ottla::admin::{
    Console as _, Health as _, PeerAddress as _, SMALL_BODY_BYTES as _, announced_bytes as _,
    serve as _,
};
use ottla::broker::blocking::{DiskStopped as _, on_disk as _};
use ottla::broker::identity::{
    DataDir as _, FORMAT_VERSION as _, Founding as _, Home as _, Identity as _, IdentityError as _,
    InitialIdentity as _, Inspected as _, InspectedDataDir as _, LastRun as _, Life as _,
    LifeState as _, RunState as _, announce as _, directory as _, inspect as _, replace as _,
    replace_life as _, replace_run_record as _, stored as _,
};
use ottla::broker::repair::{
    CorruptLog as _, Damaged as _, RepairError as _, RepairOptions as _, RepairReport as _,
    Report as _, Wanted as _, repair as _,
};
use ottla::broker::unsafe_recover::{
    Named as _, NamedPartition as _, Plan as _, RecoverError as _, RecoveryPlan as _,
    unsafe_recover as _,
};
use ottla::broker::watchdog::{
    EXIT_BROKEN as _, RUNTIME as _, exit_after_grace_period as _, exit_on_fatal_panic as _,
    start_watchdog as _,
};
use ottla::broker::{Broker as _, BrokerError as _, Env as _, Tuning as _, check_audit as _};
use ottla::cli::acl::{Args as _, run as _};
use ottla::cli::bench::{Args as _, run as _};
use ottla::cli::broker::{Args as _, run as _};
use ottla::cli::client::aborted::AbortedBatchFilter as _;
use ottla::cli::client::partitioner::Partitioner as _;
use ottla::cli::client::sender::{AckedRecords as _, Batch as _, Sender as _};
use ottla::cli::client::{
    Acknowledge as _, AcquiredRecord as _, Batches as _, BatchesError as _, CLIENT_ID as _,
    Client as _, ClientError as _, Connection as _, Credentials as _, Endpoint as _, Found as _,
    ListOffsets as _, ListedOffset as _, LocalRoute as _, Login as _, OffsetSpec as _,
    RETRY_PAUSE as _, ReadFrameError as _, SOURCE_TOPIC as _, ShareConsumer as _,
    SharedClient as _, Shortcut as _, Stream as _, TOPIC_RESOURCE as _,
    TransactionCoordinator as _, TransactionManager as _, Transactor as _, Versions as _,
    by_leader as _, fetch_request as _, group_by_leader as _, newest as _, read_frame as _,
    read_secret as _, secret as _, take_frame as _,
};
use ottla::cli::cluster::{Args as _, run as _};
use ottla::cli::completion::{Args as _, run as _};
use ottla::cli::config::{Args as _, LoadError as _, environment as _, load as _, run as _};
use ottla::cli::connect::{
    Brokers as _, Connect as _, DEFAULT_PORT as _, DEFAULT_TIMEOUT as _, Failure as _, Format as _,
    brokers as _, config as _, end as _, finish as _, print_json as _, print_table as _,
    print_text as _, run as _, seconds as _, setting as _,
};
use ottla::cli::consume::{Args as _, run as _};
use ottla::cli::data_dir::open as _;
use ottla::cli::dev::{Args as _, DevError as _, run as _};
use ottla::cli::doctor::{Args as _, run as _};
use ottla::cli::escape::{escape as _, unescape as _};
use ottla::cli::exit::Exit as _;
use ottla::cli::group::{Args as _, run as _};
use ottla::cli::logging::init as _;
use ottla::cli::login::{Login as _, Profile as _, ProfileName as _, Profiles as _, escaped as _};
use ottla::cli::man::{Args as _, run as _};
use ottla::cli::migrate::{Args as _, run as _};
use ottla::cli::partition::{Args as _, run as _};
use ottla::cli::position::Position as _;
use ottla::cli::probe::{Args as _, run as _};
use ottla::cli::produce::{Args as _, run as _};
use ottla::cli::profile::{Args as _, run as _};
use ottla::cli::queue::{Args as _, run as _};
use ottla::cli::quota::{Args as _, run as _};
use ottla::cli::repair::{Args as _, run as _};
use ottla::cli::schema::{Args as _, run as _};
use ottla::cli::serve::{Args as _, run as _};
use ottla::cli::stopped::open as _;
use ottla::cli::support::{Args as _, run as _};
use ottla::cli::top::{Args as _, run as _};
use ottla::cli::topic::{Args as _, run as _};
use ottla::cli::txn::{Args as _, run as _};
use ottla::cli::user::{Args as _, run as _};
use ottla::cli::value::{
    acks as _, address as _, find_word as _, group as _, ip as _, keyword as _, lookalike as _,
    name as _, normalize_path as _, number as _, one_of as _, shell_quote as _, shown as _,
    topic as _, transactional_id as _, user as _, with_lenient_parsing as _, word as _,
};
use ottla::cli::{Cli as _, Exit as _, run as _, run_with_version as _};
use ottla::clock::{Clock as _, SystemClock as _};
use ottla::cluster::bootstrap::{
    BootstrapError as _, BootstrapStep as _, Step as _, Trouble as _, misdirected as _, step as _,
};
use ottla::cluster::calls::{
    CallFailed as _, append_audit as _, await_applied as _, barrier as _, change as _, elect as _,
    hello as _, join as _, make_ready as _, quorum as _,
};
use ottla::cluster::desk as _;
use ottla::cluster::founding::{Step as _, Trouble as _, step as _};
use ottla::cluster::port::{Services as _, serve as _};
use ottla::cluster::queue_calls::{
    APPEND_TIMEOUT as _, PARTITIONS_PER_CALL as _, QueueAction as _, QueueHandler as _,
    QueueResult as _, QueueStatus as _, append_dead_letters as _, run as _,
};
use ottla::cluster::transaction_calls::{
    CALL_TIMEOUT as _, JoinTransactionResult as _, Joined as _, MARKERS_AT_ONCE as _,
    PATIENCE as _, TransactionHandler as _, holds as _, join as _, write_markers as _,
};
use ottla::cluster::{
    ChangeOutcome as _, Changed as _, Elected as _, ElectionOutcome as _, Hello as _,
    HelloResponse as _, Introduction as _, JoinOutcome as _, Joined as _, MembershipHandler as _,
    PROTOCOL as _, Peer as _, Quorum as _, QuorumMember as _,
};
use ottla::cluster::{Desk as _, membership_service as _};
use ottla::config::lenient::{
    NotText as _, TextDecodeError as _, address as _, decode as _, describe_confusable as _,
    is_dash as _, list as _, normalize_dashes as _, number as _, strip_scheme as _, unquoted as _,
};
use ottla::config::reloaded::{FILE_BYTES_MAX as _, Reloaded as _, read as _, secret as _};
use ottla::config::{
    Admin as _, Audit as _, BROKER_NAME as _, Broker as _, COMPATIBILITY_LEVELS as _,
    CertificateFiles as _, ClientCertificates as _, Cluster as _, Compaction as _, Config as _,
    ConfigEntry as _, CredentialSource as _, DelegationTokens as _, Durability as _, Entry as _,
    Flag as _, Gateway as _, Groups as _, HostPort as _, HttpListen as _, Kafka as _,
    Kerberos as _, KerberosRules as _, Limits as _, Links as _, Listener as _, Log as _,
    LogFormat as _, Mechanism as _, Oauth as _, Origin as _, PeerTls as _, PrincipalRules as _,
    Problem as _, Problems as _, Protocol as _, Queues as _, REQUEST_BYTES_MAX as _, Registry as _,
    Secret as _, Security as _, Sources as _, Storage as _, StorageLocation as _,
    StorageService as _, Tls as _, Topics as _, Transactions as _, ValueOrigin as _, entries as _,
    kafka_hint as _,
};
use ottla::controller::ControllerHandle as _;
use ottla::controller::handle::{
    ChangeError as _, ControllerHandle as _, ControllerObserver as _, Unavailable as _, Wake as _,
};
use ottla::controller::leadership::{
    AT_ONCE as _, BEHIND_MAX as _, Elected as _, ElectionOutcome as _, elect_elsewhere as _,
    elect_preferred as _, hand_over as _,
};
use ottla::controller::pacing::{BroadcastPacer as _, SMALL_CLUSTER_MAX as _};
use ottla::controller::quorum::{Quorum as _, QuorumMember as _};
use ottla::coordinator::groups::{GroupCoordinators as _, GroupRound as _, GroupTurn as _};
use ottla::coordinator::runtime::{
    CoordinatorError as _, CoordinatorFaultHook as _, CoordinatorRound as _, Coordinators as _,
    Debts as _, DeliverySource as _, NoAnswer as _, Tamper as _, Turn as _, Work as _,
};
use ottla::coordinator::{
    CoordinatorError as _, CoordinatorFaultHook as _, CoordinatorRound as _, Coordinators as _,
    GroupCoordinators as _, GroupRound as _, GroupTurn as _, NoAnswer as _, Tamper as _,
    Transactions as _, Turn as _, Work as _,
};
use ottla::flaws::{Flaw as _, Flaws as _};
use ottla::ids::{
    BASE64_URL as _, BrokerId as _, Incarnation as _, LogId as _, Offset as _, PartitionId as _,
    PartitionIndex as _, ProducerEpoch as _, ProducerId as _, ProducerIdentity as _,
    RaftIndex as _, ReplicaId as _, Term as _, Timestamp as _, TopicId as _,
    TransactionNumber as _,
};
use ottla::log::checkpoint::{Checkpoint as _, FilePosition as _, FlushedPoint as _};
use ottla::log::cleaned::{
    CleanError as _, CleanOptions as _, CleanedChunk as _, CleanedCopy as _, CleanedState as _,
    CleanerPass as _, CleanerStep as _, Cleaning as _, CompactionTarget as _, Dirty as _,
    DirtyStats as _, Lent as _, Pass as _, SegmentSwap as _, Step as _, Swap as _,
};
use ottla::log::descriptor::{Descriptor as _, Mark as _, Place as _};
use ottla::log::disk::mem_disk::{Counters as _, Defer as _, MemDisk as _};
use ottla::log::disk::mmap::{MmapDisk as _, MmapOptions as _, files_max as _};
use ottla::log::disk::{
    DirEntry as _, Disk as _, DiskFile as _, FileSize as _, Job as _, Lane as _, Open as _,
    Space as _,
};
use ottla::log::entry::{
    Body as _, EntryBody as _, EntryFault as _, EntrySummary as _, Fault as _, NewEntry as _,
    RAFT_MAGIC as _, RaftEntryKind as _, StoredEntry as _,
};
use ottla::log::epochs::{EpochStart as _, EpochTable as _};
use ottla::log::journal::{
    Done as _, FORMAT_VERSION as _, GroupState as _, JOURNAL as _, Journal as _,
    JournalCallback as _, JournalError as _, OnFailure as _,
};
use ottla::log::mem_disk::{Counters as _, Defer as _, MemDisk as _};
use ottla::log::mmap::{MmapDisk as _, MmapOptions as _, files_max as _};
use ottla::log::object::{
    Chunk as _, ChunkBatches as _, ExportLimits as _, ExportedRange as _, Footer as _,
    FoundRecord as _, MarkerScan as _, ObjectTransaction as _, entries_by_index as _,
    find_record as _,
};
use ottla::log::pooled::{answer_bytes_max as _, response_bytes_max as _};
use ottla::log::repair::{
    Examined as _, ExaminedLog as _, Gap as _, Gaps as _, Hole as _, MendError as _,
    OnlineRepairError as _, RepairPlan as _, RepairableRange as _, ScrubPosition as _,
    ScrubResult as _, examine as _,
};
use ottla::log::retention::{NewLogStart as _, RetentionRules as _, new_log_start as _};
use ottla::log::set_aside::remove_expired as _;
use ottla::log::wal::{
    FILE_BYTES as _, FILES as _, Replayed as _, Wal as _, WalReplayReport as _, replay as _,
};
use ottla::log::{
    Aborted as _, AbortedTxn as _, Appended as _, Checkpoint as _, ColdRange as _,
    CorruptRange as _, CorruptionHandler as _, CutReport as _, Damage as _, DamageHandler as _,
    Deleted as _, DeletedSegments as _, Descriptor as _, Fetched as _, FetchedBatches as _,
    FilePosition as _, FlushPlan as _, FlushedPoint as _, Gap as _, Gaps as _, Hole as _, Log as _,
    LogAppendInfo as _, LogConfig as _, LogError as _, LogPoint as _, LogReadOutcome as _,
    LogRecoveryReport as _, LogState as _, Mark as _, MendError as _, OnlineRepairError as _,
    OpenAfter as _, Place as _, PreviousShutdown as _, ReadError as _, Reading as _,
    Recovered as _, RepairPlan as _, RepairableRange as _, SMALL_FLUSH_BYTES as _, ScrubPlace as _,
    ScrubPosition as _, ScrubResult as _, Scrubbed as _, SegmentInfo as _, SegmentName as _,
    TOPICS as _, Tender as _, TimedOffset as _, TruncatedTail as _, directory as _,
    has_reserve_left as _, is_disk_full as _, space_for_batches as _,
};
use ottla::machine::access::{
    Access as _, AccessChange as _, Acl as _, AclFilter as _, Acls as _, AdvertisedListener as _,
    CLUSTER_NAME as _, Change as _, Client as _, Credential as _, ENTRIES_MAX as _,
    EffectiveQuota as _, Entity as _, EntityType as _, Limit as _, NAME_BYTES_MAX as _,
    Operation as _, Pattern as _, PatternFilter as _, Permission as _, Quota as _, Quotas as _,
    Rate as _, ResourceType as _, ScramHash as _, Users as _, is_plain_name as _,
};
use ottla::machine::archive::{
    Adoption as _, ArchiveCommand as _, ArchiveKind as _, ArchiveMarks as _, ArchiveState as _,
    Beginning as _, Cleanup as _, CompactionProgress as _, Head as _, Manifest as _, Page as _,
    Publication as _, Restoration as _, RestorePhase as _, RestoreTarget as _, Row as _,
    Upload as _,
};
use ottla::machine::compaction::{CompactionConfig as _, CompactionState as _, dirty_ratio as _};
use ottla::machine::controller::balance::{
    Availability as _, CONCURRENT_REASSIGNMENTS_MAX as _, MOVES_AT_ONCE as _, Presence as _,
};
use ottla::machine::controller::brokers::{
    BOOTSTRAP_INCARNATION as _, FOUNDER as _, JoinDecision as _, Joining as _,
};
use ottla::machine::controller::changes::{PartitionScope as _, Scope as _};
use ottla::machine::controller::cluster_version::ClusterVersion as _;
use ottla::machine::controller::configs::{
    Change as _, ConfigOp as _, DECLARE_LOST as _, DRAIN as _, GIVEN_UP as _, THROTTLE_RATES as _,
    parse_throttle_rate as _,
};
use ottla::machine::controller::error::{ControllerError as _, ErrorKind as _};
use ottla::machine::controller::level::{ClusterVersion as _, Level as _};
use ottla::machine::controller::loss as _;
use ottla::machine::controller::lost_majority::{Remaining as _, RemainingReplicas as _};
use ottla::machine::controller::membership::PendingReassignment as _;
use ottla::machine::controller::moves::{Moving as _, PendingMove as _, PendingReassignment as _};
use ottla::machine::controller::names::{
    NAME_BYTES_MAX as _, OFFSETS_TOPIC as _, TRANSACTIONS_TOPIC as _, check_name as _,
    is_internal as _,
};
use ottla::machine::controller::placement::spread as _;
use ottla::machine::controller::queues::{
    GROUP_ID_BYTES_MAX as _, GROUPS_PER_TOPIC_MAX as _, SUBSCRIPTIONS_MAX as _,
};
use ottla::machine::controller::reassign::{
    OngoingReassignment as _, Reassigning as _, Reassignment as _, ReassignmentRequest as _,
};
use ottla::machine::controller::record::{
    DirectoryId as _, Endpoints as _, Record as _, Resource as _, Topic as _, decode_entry as _,
    encode_entry as _,
};
use ottla::machine::controller::refusal::{
    ControllerError as _, ErrorKind as _, Kind as _, Refusal as _,
};
use ottla::machine::controller::restore::TopicCopy as _;
use ottla::machine::controller::storage::{
    RestoreOutcome as _, RestoreRequest as _, RestoreSource as _, RestoredPartition as _,
    StorageChange as _, StorageState as _, TopicRestore as _,
};
use ottla::machine::controller::topics::{
    CreatedTopic as _, MorePartitions as _, NewPartitions as _, NewTopic as _, TopicDefaults as _,
};
use ottla::machine::controller::{
    BROKERS_MAX as _, Broker as _, ClusterMetadata as _, ClusterVersion as _, Controller as _,
    ControllerError as _, CoordinatorKind as _, DeadLetterOwner as _, DirectoryId as _,
    Endpoints as _, ErrorKind as _, GroupSettings as _, Kind as _, Level as _, Moving as _,
    PARTITIONS_MAX as _, PARTITIONS_PER_REQUEST_MAX as _, PRODUCER_ID_BLOCK as _,
    PartitionScope as _, PendingMove as _, PendingReassignment as _, QueueChange as _,
    QueueRegistry as _, REPLICAS_PER_BROKER_MAX as _, Record as _, Refusal as _, Resource as _,
    Scope as _, Subscription as _, Topic as _,
};
use ottla::machine::group_config::{
    Bounds as _, CONSUMER_HEARTBEAT as _, CONSUMER_SESSION as _, DEAD_LETTER_COPY as _,
    DEAD_LETTER_TOPIC as _, DEFINITIONS as _, GroupConfig as _, OffsetReset as _, ReadRules as _,
    YEAR_MS as _, check_change as _, find as _,
};
use ottla::machine::groups::classic::{
    Group as _, Join as _, JoinRequest as _, MemberIdentity as _, MemberOf as _, State as _,
    Sync as _, SyncRequest as _,
};
use ottla::machine::groups::consumer::assignor::{Assignor as _, Reader as _, Subscriber as _};
use ottla::machine::groups::consumer::heartbeat::{
    Beat as _, Heartbeat as _, PendingHeartbeat as _,
};
use ottla::machine::groups::consumer::record::{
    AssignedPartitions as _, ClassicProtocol as _, ClassicValue as _, CurrentValue as _,
    EpochValue as _, Given as _, MemberValue as _, Partitions as _, RegexValue as _,
    TargetEpochValue as _, TargetValue as _, TopicPartitions as _, assigned_of as _,
    assigned_value as _, decode as _, given_of as _, given_value as _, partitions_of as _,
    partitions_value as _, record as _, tombstone as _,
};
use ottla::machine::groups::consumer::{
    Group as _, GroupError as _, Heartbeat as _, Refusal as _, State as _, compile as _,
};
use ottla::machine::groups::coordinator::Coordinator as _;
use ottla::machine::groups::offsets::{
    After as _, Commit as _, ExpiryCursor as _, OffsetCommit as _, OffsetReader as _, ReaderOf as _,
};
use ottla::machine::groups::record::{
    Committed as _, CommittedOffset as _, GroupKey as _, GroupPart as _, GroupValue as _, Key as _,
    MemberValue as _, NamedKey as _, OffsetKey as _, OffsetValue as _, Part as _, Phase as _,
    Record as _, decode_key as _, group_key as _, offset_key as _, offsets_of as _,
    offsets_of_topic as _, part_key as _, wire_context as _,
};
use ottla::machine::groups::restore::{RestoredTopic as _, restored_records as _};
use ottla::machine::groups::shard::GroupShard as _;
use ottla::machine::groups::share::{
    SHARE as _, ShareGroupValue as _, ShareHeartbeat as _, ShareMember as _,
};
use ottla::machine::groups::transactional::{Verified as _, VerifiedTransaction as _};
use ottla::machine::groups::{
    AclIdentity as _, Answer as _, Effects as _, GroupResponse as _, KnownTopic as _, Limits as _,
    Moment as _, Now as _, Setup as _, Ticket as _, TopicInfo as _, Topics as _, Viewer as _,
};
use ottla::machine::keyed::LastValues as _;
use ottla::machine::last_values::LastValues as _;
use ottla::machine::metadata::balance::{Availability as _, CONCURRENT_REASSIGNMENTS_MAX as _};
use ottla::machine::metadata::brokers::{BOOTSTRAP_INCARNATION as _, JoinDecision as _};
use ottla::machine::metadata::changes::PartitionScope as _;
use ottla::machine::metadata::cluster_version::ClusterVersion as _;
use ottla::machine::metadata::configs::{
    ConfigOp as _, DECLARE_LOST as _, DRAIN as _, THROTTLE_RATES as _, parse_throttle_rate as _,
};
use ottla::machine::metadata::error::{ControllerError as _, ErrorKind as _};
use ottla::machine::metadata::lost_majority::RemainingReplicas as _;
use ottla::machine::metadata::membership::PendingReassignment as _;
use ottla::machine::metadata::names::{
    NAME_BYTES_MAX as _, OFFSETS_TOPIC as _, TRANSACTIONS_TOPIC as _, check_name as _,
    is_internal as _,
};
use ottla::machine::metadata::placement::spread as _;
use ottla::machine::metadata::queues::{
    GROUP_ID_BYTES_MAX as _, GROUPS_PER_TOPIC_MAX as _, SUBSCRIPTIONS_MAX as _,
};
use ottla::machine::metadata::reassign::{OngoingReassignment as _, ReassignmentRequest as _};
use ottla::machine::metadata::record::{
    DirectoryId as _, Endpoints as _, Record as _, Resource as _, Topic as _, decode_entry as _,
    encode_entry as _,
};
use ottla::machine::metadata::restore::TopicCopy as _;
use ottla::machine::metadata::storage::{
    RestoreOutcome as _, RestoreRequest as _, RestoreSource as _, RestoredPartition as _,
    StorageChange as _, StorageState as _, TopicRestore as _,
};
use ottla::machine::metadata::topics::{
    CreatedTopic as _, NewPartitions as _, NewTopic as _, TopicDefaults as _,
};
use ottla::machine::metadata::{
    BROKERS_MAX as _, Broker as _, ClusterMetadata as _, ClusterVersion as _, ControllerError as _,
    CoordinatorKind as _, DeadLetterOwner as _, DirectoryId as _, Endpoints as _, ErrorKind as _,
    GroupSettings as _, PARTITIONS_MAX as _, PARTITIONS_PER_REQUEST_MAX as _,
    PRODUCER_ID_BLOCK as _, PartitionScope as _, PendingReassignment as _, QueueChange as _,
    QueueRegistry as _, REPLICAS_PER_BROKER_MAX as _, Record as _, Resource as _,
    Subscription as _, Topic as _,
};
use ottla::machine::partition::{
    Command as _, EXPIRED_MAX as _, PartitionMachine as _, PartitionState as _,
};
use ottla::machine::producer_state::{
    BATCHES_KEPT as _, BatchDecision as _, Expired as _, ExpiredProducer as _, ExpiryWatch as _,
    IdleProducerTracker as _, Overlay as _, PendingBatches as _, ProducerError as _,
    ProducerState as _, Refusal as _, Verdict as _,
};
use ottla::machine::queues::{
    DeadLetterCause as _, QueueCommand as _, QueueOperation as _, QueueState as _,
    QueueStates as _, RecordState as _, Runs as _, Settlement as _,
};
use ottla::machine::schemas::names::{
    DEFAULT_CONTEXT as _, context_of as _, qualify as _, split as _,
};
use ottla::machine::schemas::{
    Guid as _, Mode as _, Name as _, REGISTRY_BYTES_MAX as _, Reference as _, SchemaChange as _,
    SchemaItem as _, SchemaStore as _, SchemaUpdate as _, StoredSchema as _, Version as _,
};
use ottla::machine::shard::{
    Effects as _, Loading as _, Moment as _, Now as _, Record as _, Shard as _, Ticket as _,
};
use ottla::machine::state_bytes::{Reader as _, StateError as _, Writer as _};
use ottla::machine::state_codec::{Reader as _, StateError as _, Writer as _};
use ottla::machine::topic_config::tiering::{
    BACKUP_ENABLE as _, COPY_DISABLE as _, DELETE_ON_DISABLE as _, REMOTE_ENABLE as _,
    Tiering as _, is_enabled as _,
};
use ottla::machine::topic_config::{
    BrokerValues as _, ConfigType as _, ConfigValue as _, DEAD_LETTER_ENABLE as _,
    DEFINITIONS as _, Definition as _, Durability as _, Found as _, Invalid as _,
    InvalidConfig as _, Kind as _, SchemaRule as _, SchemaRules as _, Source as _,
    SubjectStrategy as _, Tiering as _, TimestampType as _, TopicConfig as _, VALUE_BYTES_MAX as _,
    Valid as _, Validator as _, Values as _, WAIT_FOR_QUEUES as _, check_topic as _,
    effective as _, find as _, find_by_broker_name as _, is_schema_config as _, parts as _,
    synonyms as _,
};
use ottla::machine::transaction_state::{
    Admission as _, TransactionMarks as _, TransactionOffsets as _, TransactionState as _,
    TransactionalProducer as _,
};
use ottla::machine::transactions::record::{
    RecordDecodeError as _, TopicValue as _, TransactionValue as _, Unreadable as _, decode as _,
    key as _, value as _,
};
use ottla::machine::transactions::{
    AddPartitions as _, Answer as _, Debt as _, Join as _, Limits as _, Partitions as _,
    PendingMarkers as _, Request as _, Setup as _, State as _, Transaction as _,
    TransactionShard as _, TxnResponse as _,
};
use ottla::machine::{
    Committed as _, CommittedEntry as _, Machine as _, MachineError as _, Payload as _,
    StateMachine as _, What as _,
};
use ottla::metrics::otlp::{rejected as _, request as _};
use ottla::metrics::report::{
    BrokerReport as _, History as _, KEPT_MS as _, LAG_KEY as _, LagSample as _, REPORT_KEY as _,
    Rates as _, Report as _, SlowRequest as _,
};
use ottla::metrics::{
    ClientName as _, ClientTraffic as _, ClusterFigures as _, ClusterStats as _,
    CompactionFigures as _, CompactionMetrics as _, CompactionStats as _, DiskFigures as _,
    DiskStats as _, GroupFigures as _, GroupPosition as _, GroupStats as _, HttpMetrics as _,
    Lag as _, Metrics as _, MetricsOrigin as _, Named as _, NamedCode as _, Origin as _,
    PortMetrics as _, ProcessFigures as _, ProcessStats as _, QueueStats as _,
    QueueStatsByName as _, RackMetrics as _, ReplicationLag as _, SecurityMetrics as _,
    Standing as _, StorageStats as _, TopicStats as _, TopicTraffic as _, TrafficMeter as _,
    TrafficRates as _, TrafficSampler as _, TransactionFigures as _, TransactionStats as _,
};
use ottla::net::tls_error::{cause as _, explain as _, reject_certificate as _};
use ottla::net::{
    BoxFuture as _, Connection as _, Listener as _, Network as _, PeerClosed as _, Probe as _,
    Reader as _, TokioNetwork as _, Writer as _, connect as _, descriptor_limit as _,
};
use ottla::protocol::api::{
    Api as _, ApiKey as _, LIST_REQUEST_MAX_BYTES as _, RECORDS_REQUEST_MAX_BYTES as _,
    SMALL_REQUEST_MAX_BYTES as _,
};
use ottla::protocol::batch::{
    Attributes as _, BATCH_BYTES_MAX as _, BatchError as _, BatchHeader as _, HEADER_BYTES as _,
    LENGTH_OVERHEAD as _, MAGIC as _, RecordError as _, advance_sequence as _, assemble as _,
    check_client_batch as _, check_client_header as _, crc_matches as _, crc32c as _,
    stamp_crc as _,
};
use ottla::protocol::compression::{
    Compression as _, CompressionError as _, ZSTD_WINDOW_LOG_MAX as _,
};
use ottla::protocol::consumer_protocol::{
    Assignment as _, CONSUMER as _, Subscription as _, TopicPartitions as _, version_of as _,
};
use ottla::protocol::error_code::ErrorCode as _;
use ottla::protocol::extension::{
    ADMIN_SOFTWARE_NAME as _, DEAD_LETTER_HEADER_PREFIX as _, DELIVER_AT_HEADER as _, ENFORCE as _,
    EXPIRES_AT_HEADER as _, LEVEL_FEATURE as _, REDRIVE_GROUP_HEADER as _, SUPER_USERS as _,
};
use ottla::protocol::frame::{
    DECODED_MAX_BYTES as _, DECODED_REQUEST_MAX_BYTES as _, FrameError as _, Malformed as _,
    REQUEST_MIN_BYTES as _, RESPONSE_MAX_BYTES as _, SIZE_BYTES as _, check_least_size as _,
    check_min_size as _, decode_body as _, decode_request as _, decode_response as _,
    encode_request as _, encode_response as _, request_size as _, response_size as _,
    write_body as _,
};
use ottla::protocol::header::{
    HeaderError as _, RequestHeader as _, decode_response_header as _, write_response_header as _,
};
use ottla::protocol::marker::Marker as _;
use ottla::protocol::messages::activity::{
    ClientActivity as _, GroupActivity as _, OttlaDescribeActivityRequest as _,
    OttlaDescribeActivityResponse as _, TopicActivity as _, Traffic as _, TrafficSample as _,
};
use ottla::protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest as _, AddOffsetsToTxnResponse as _,
};
use ottla::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult as _, AddPartitionsToTxnRequest as _,
    AddPartitionsToTxnResponse as _, AddPartitionsToTxnResult as _, AddPartitionsToTxnTopic as _,
    AddPartitionsToTxnTopicResult as _, AddPartitionsToTxnTransaction as _,
};
use ottla::protocol::messages::admin::restore_state::{
    COMPACTED as _, NO_BACKUP as _, PENDING as _, RESTORED as _,
};
use ottla::protocol::messages::admin::storage_action::{
    COPY as _, DESCRIBE as _, DESCRIBE_OWNER as _, DESCRIBE_RESTORES as _, RESTORE as _,
    TAKE_OVER as _,
};
use ottla::protocol::messages::admin::{
    BrokerLoad as _, Delivery as _, LagSample as _, OttlaAcknowledgeRequest as _,
    OttlaAcknowledgeResponse as _, OttlaCompactTopicRequest as _, OttlaCompactTopicResponse as _,
    OttlaDeclareBrokerLostRequest as _, OttlaDeclareBrokerLostResponse as _,
    OttlaDescribeBrokerRequest as _, OttlaDescribeBrokerResponse as _,
    OttlaDescribeCompactionRequest as _, OttlaDescribeCompactionResponse as _,
    OttlaDescribeGroupLagRequest as _, OttlaDescribeGroupLagResponse as _,
    OttlaDescribeHealthRequest as _, OttlaDescribeHealthResponse as _,
    OttlaDescribeQueuesRequest as _, OttlaDescribeQueuesResponse as _,
    OttlaSchemaRegistryRequest as _, OttlaSchemaRegistryResponse as _, OttlaStorageRequest as _,
    OttlaStorageResponse as _, OverdueUpload as _, PartitionCompaction as _, PartitionRestore as _,
    QueuePartition as _, RateSample as _, SlowRequest as _, UnhealthyPartition as _,
    UnhealthyTopic as _,
};
use ottla::protocol::messages::alter_client_quotas::{
    AlterClientQuotasEntry as _, AlterClientQuotasRequest as _, AlterClientQuotasResponse as _,
    AlterClientQuotasResult as _, OpData as _,
};
use ottla::protocol::messages::alter_configs::{
    AlterConfigsRequest as _, AlterConfigsResource as _, AlterConfigsResourceResponse as _,
    AlterConfigsResponse as _, AlterableConfig as _,
};
use ottla::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest as _, AlterPartitionReassignmentsResponse as _,
    ReassignablePartition as _, ReassignablePartitionResponse as _, ReassignableTopic as _,
    ReassignableTopicResponse as _,
};
use ottla::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir as _, AlterReplicaLogDirPartitionResult as _, AlterReplicaLogDirTopic as _,
    AlterReplicaLogDirTopicResult as _, AlterReplicaLogDirsRequest as _,
    AlterReplicaLogDirsResponse as _,
};
use ottla::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest as _, AlterShareGroupOffsetsRequestPartition as _,
    AlterShareGroupOffsetsRequestTopic as _, AlterShareGroupOffsetsResponse as _,
    AlterShareGroupOffsetsResponsePartition as _, AlterShareGroupOffsetsResponseTopic as _,
};
use ottla::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest as _, AlterUserScramCredentialsResponse as _,
    AlterUserScramCredentialsResult as _, ScramCredentialDeletion as _,
    ScramCredentialUpsertion as _,
};
use ottla::protocol::messages::api_versions::{
    ApiVersion as _, ApiVersionsRequest as _, ApiVersionsResponse as _, FinalizedFeatureKey as _,
    SupportedFeatureKey as _,
};
use ottla::protocol::messages::consumer_group_describe::{
    Assignment as _, ConsumerGroupDescribeRequest as _, ConsumerGroupDescribeResponse as _,
    DescribedGroup as _, Member as _, TopicPartitions as _,
};
use ottla::protocol::messages::consumer_group_heartbeat::{
    Assignment as _, ConsumerGroupHeartbeatRequest as _, ConsumerGroupHeartbeatResponse as _,
    TopicPartitions as _,
};
use ottla::protocol::messages::create_acls::{
    AclCreation as _, AclCreationResult as _, CreateAclsRequest as _, CreateAclsResponse as _,
};
use ottla::protocol::messages::create_partitions::{
    CreatePartitionsAssignment as _, CreatePartitionsRequest as _, CreatePartitionsResponse as _,
    CreatePartitionsTopic as _, CreatePartitionsTopicResult as _,
};
use ottla::protocol::messages::create_topics::{
    CreatableReplicaAssignment as _, CreatableTopic as _, CreatableTopicConfig as _,
    CreatableTopicConfigs as _, CreatableTopicResult as _, CreateTopicsRequest as _,
    CreateTopicsResponse as _,
};
use ottla::protocol::messages::delete_acls::{
    DeleteAclsFilter as _, DeleteAclsFilterResult as _, DeleteAclsMatchingAcl as _,
    DeleteAclsRequest as _, DeleteAclsResponse as _,
};
use ottla::protocol::messages::delete_groups::{
    DeletableGroupResult as _, DeleteGroupsRequest as _, DeleteGroupsResponse as _,
};
use ottla::protocol::messages::delete_records::{
    DeleteRecordsPartition as _, DeleteRecordsPartitionResult as _, DeleteRecordsRequest as _,
    DeleteRecordsResponse as _, DeleteRecordsTopic as _, DeleteRecordsTopicResult as _,
};
use ottla::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest as _, DeleteShareGroupOffsetsRequestTopic as _,
    DeleteShareGroupOffsetsResponse as _, DeleteShareGroupOffsetsResponseTopic as _,
};
use ottla::protocol::messages::delete_topics::{
    DeletableTopicResult as _, DeleteTopicState as _, DeleteTopicsRequest as _,
    DeleteTopicsResponse as _,
};
use ottla::protocol::messages::describe_acls::{
    AclDescription as _, DescribeAclsRequest as _, DescribeAclsResource as _,
    DescribeAclsResponse as _,
};
use ottla::protocol::messages::describe_client_quotas::{
    ComponentData as _, DescribeClientQuotasRequest as _, DescribeClientQuotasResponse as _,
    EntityData as _, EntryData as _, ValueData as _,
};
use ottla::protocol::messages::describe_cluster::{
    DescribeClusterBroker as _, DescribeClusterRequest as _, DescribeClusterResponse as _,
};
use ottla::protocol::messages::describe_configs::{
    DescribeConfigsRequest as _, DescribeConfigsResource as _, DescribeConfigsResourceResult as _,
    DescribeConfigsResponse as _, DescribeConfigsResult as _, DescribeConfigsSynonym as _,
};
use ottla::protocol::messages::describe_groups::{
    DescribeGroupsRequest as _, DescribeGroupsResponse as _, DescribedGroup as _,
    DescribedGroupMember as _,
};
use ottla::protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic as _, DescribeLogDirsPartition as _, DescribeLogDirsRequest as _,
    DescribeLogDirsResponse as _, DescribeLogDirsResult as _, DescribeLogDirsTopic as _,
};
use ottla::protocol::messages::describe_producers::{
    DescribeProducersRequest as _, DescribeProducersResponse as _, PartitionResponse as _,
    ProducerState as _, TopicRequest as _, TopicResponse as _,
};
use ottla::protocol::messages::describe_quorum::{
    DescribeQuorumListener as _, DescribeQuorumNode as _, DescribeQuorumReplica as _,
    DescribeQuorumRequest as _, DescribeQuorumRequestPartition as _,
    DescribeQuorumRequestTopic as _, DescribeQuorumResponse as _,
    DescribeQuorumResponsePartition as _, DescribeQuorumResponseTopic as _,
};
use ottla::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest as _, DescribeShareGroupOffsetsRequestGroup as _,
    DescribeShareGroupOffsetsRequestTopic as _, DescribeShareGroupOffsetsResponse as _,
    DescribeShareGroupOffsetsResponseGroup as _, DescribeShareGroupOffsetsResponsePartition as _,
    DescribeShareGroupOffsetsResponseTopic as _,
};
use ottla::protocol::messages::describe_topic_partitions::{
    Cursor as _, DescribeTopicPartitionsRequest as _, DescribeTopicPartitionsResponse as _,
    DescribeTopicPartitionsResponsePartition as _, DescribeTopicPartitionsResponseTopic as _,
    TopicRequest as _,
};
use ottla::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest as _, DescribeTransactionsResponse as _, TopicData as _,
    TransactionState as _,
};
use ottla::protocol::messages::describe_user_scram_credentials::{
    CredentialInfo as _, DescribeUserScramCredentialsRequest as _,
    DescribeUserScramCredentialsResponse as _, DescribeUserScramCredentialsResult as _,
    UserName as _,
};
use ottla::protocol::messages::elect_leaders::{
    ElectLeadersRequest as _, ElectLeadersResponse as _, PartitionResult as _,
    ReplicaElectionResult as _, TopicPartitions as _,
};
use ottla::protocol::messages::end_txn::{EndTxnRequest as _, EndTxnResponse as _};
use ottla::protocol::messages::fetch::{
    AbortedTransaction as _, EpochEndOffset as _, FetchPartition as _, FetchRequest as _,
    FetchResponse as _, FetchTopic as _, FetchableTopicResponse as _, ForgottenTopic as _,
    LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _, ReplicaState as _,
    SnapshotId as _,
};
use ottla::protocol::messages::find_coordinator::{
    Coordinator as _, FindCoordinatorRequest as _, FindCoordinatorResponse as _,
};
use ottla::protocol::messages::heartbeat::{HeartbeatRequest as _, HeartbeatResponse as _};
use ottla::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource as _, AlterConfigsResourceResponse as _, AlterableConfig as _,
    IncrementalAlterConfigsRequest as _, IncrementalAlterConfigsResponse as _,
};
use ottla::protocol::messages::init_producer_id::{
    InitProducerIdRequest as _, InitProducerIdResponse as _,
};
use ottla::protocol::messages::join_group::{
    JoinGroupRequest as _, JoinGroupRequestProtocol as _, JoinGroupResponse as _,
    JoinGroupResponseMember as _,
};
use ottla::protocol::messages::leave_group::{
    LeaveGroupRequest as _, LeaveGroupResponse as _, MemberIdentity as _, MemberResponse as _,
};
use ottla::protocol::messages::list_config_resources::{
    ConfigResource as _, ListConfigResourcesRequest as _, ListConfigResourcesResponse as _,
};
use ottla::protocol::messages::list_groups::{
    ListGroupsRequest as _, ListGroupsResponse as _, ListedGroup as _,
};
use ottla::protocol::messages::list_offsets::{
    ListOffsetsPartition as _, ListOffsetsPartitionResponse as _, ListOffsetsRequest as _,
    ListOffsetsResponse as _, ListOffsetsTopic as _, ListOffsetsTopicResponse as _,
};
use ottla::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest as _, ListPartitionReassignmentsResponse as _,
    ListPartitionReassignmentsTopics as _, OngoingPartitionReassignment as _,
    OngoingTopicReassignment as _,
};
use ottla::protocol::messages::list_transactions::{
    ListTransactionsRequest as _, ListTransactionsResponse as _, TransactionState as _,
};
use ottla::protocol::messages::metadata::{
    MetadataRequest as _, MetadataRequestTopic as _, MetadataResponse as _,
    MetadataResponseBroker as _, MetadataResponsePartition as _, MetadataResponseTopic as _,
};
use ottla::protocol::messages::offset_commit::{
    OffsetCommitRequest as _, OffsetCommitRequestPartition as _, OffsetCommitRequestTopic as _,
    OffsetCommitResponse as _, OffsetCommitResponsePartition as _, OffsetCommitResponseTopic as _,
};
use ottla::protocol::messages::offset_delete::{
    OffsetDeleteRequest as _, OffsetDeleteRequestPartition as _, OffsetDeleteRequestTopic as _,
    OffsetDeleteResponse as _, OffsetDeleteResponsePartition as _, OffsetDeleteResponseTopic as _,
};
use ottla::protocol::messages::offset_fetch::{
    OffsetFetchRequest as _, OffsetFetchRequestGroup as _, OffsetFetchRequestTopic as _,
    OffsetFetchRequestTopics as _, OffsetFetchResponse as _, OffsetFetchResponseGroup as _,
    OffsetFetchResponsePartition as _, OffsetFetchResponsePartitions as _,
    OffsetFetchResponseTopic as _, OffsetFetchResponseTopics as _,
};
use ottla::protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset as _, OffsetForLeaderEpochRequest as _, OffsetForLeaderEpochResponse as _,
    OffsetForLeaderPartition as _, OffsetForLeaderTopic as _, OffsetForLeaderTopicResult as _,
};
use ottla::protocol::messages::produce::{
    BatchIndexAndErrorMessage as _, LeaderIdAndEpoch as _, NodeEndpoint as _,
    PartitionProduceData as _, PartitionProduceResponse as _, ProduceRequest as _,
    ProduceResponse as _, TopicProduceData as _, TopicProduceResponse as _,
};
use ottla::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest as _, SaslAuthenticateResponse as _,
};
use ottla::protocol::messages::sasl_handshake::{
    SaslHandshakeRequest as _, SaslHandshakeResponse as _,
};
use ottla::protocol::messages::share_acknowledge::{
    AcknowledgePartition as _, AcknowledgeTopic as _, AcknowledgementBatch as _,
    LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _, ShareAcknowledgeRequest as _,
    ShareAcknowledgeResponse as _, ShareAcknowledgeTopicResponse as _,
};
use ottla::protocol::messages::share_fetch::{
    AcknowledgementBatch as _, AcquiredRecords as _, FetchPartition as _, FetchTopic as _,
    ForgottenTopic as _, LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _,
    ShareFetchRequest as _, ShareFetchResponse as _, ShareFetchableTopicResponse as _,
};
use ottla::protocol::messages::share_group_describe::{
    Assignment as _, DescribedGroup as _, Member as _, ShareGroupDescribeRequest as _,
    ShareGroupDescribeResponse as _, TopicPartitions as _,
};
use ottla::protocol::messages::share_group_heartbeat::{
    Assignment as _, ShareGroupHeartbeatRequest as _, ShareGroupHeartbeatResponse as _,
    TopicPartitions as _,
};
use ottla::protocol::messages::sync_group::{
    SyncGroupRequest as _, SyncGroupRequestAssignment as _, SyncGroupResponse as _,
};
use ottla::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest as _, TxnOffsetCommitRequestPartition as _,
    TxnOffsetCommitRequestTopic as _, TxnOffsetCommitResponse as _,
    TxnOffsetCommitResponsePartition as _, TxnOffsetCommitResponseTopic as _,
};
use ottla::protocol::messages::unregister_broker::{
    UnregisterBrokerRequest as _, UnregisterBrokerResponse as _,
};
use ottla::protocol::messages::update_features::{
    FeatureUpdateKey as _, UpdatableFeatureResult as _, UpdateFeaturesRequest as _,
    UpdateFeaturesResponse as _,
};
use ottla::protocol::messages::write_txn_markers::{
    WritableTxnMarker as _, WritableTxnMarkerPartitionResult as _, WritableTxnMarkerResult as _,
    WritableTxnMarkerTopic as _, WritableTxnMarkerTopicResult as _, WriteTxnMarkersRequest as _,
    WriteTxnMarkersResponse as _,
};
use ottla::protocol::messages::{
    AddOffsetsToTxnRequest as _, AddOffsetsToTxnResponse as _, AddPartitionsToTxnRequest as _,
    AddPartitionsToTxnResponse as _, AlterClientQuotasRequest as _, AlterClientQuotasResponse as _,
    AlterConfigsRequest as _, AlterConfigsResponse as _, AlterPartitionReassignmentsRequest as _,
    AlterPartitionReassignmentsResponse as _, AlterReplicaLogDirsRequest as _,
    AlterReplicaLogDirsResponse as _, AlterShareGroupOffsetsRequest as _,
    AlterShareGroupOffsetsResponse as _, AlterUserScramCredentialsRequest as _,
    AlterUserScramCredentialsResponse as _, ApiVersionsRequest as _, ApiVersionsResponse as _,
    ConsumerGroupDescribeRequest as _, ConsumerGroupDescribeResponse as _,
    ConsumerGroupHeartbeatRequest as _, ConsumerGroupHeartbeatResponse as _,
    CreateAclsRequest as _, CreateAclsResponse as _, CreatePartitionsRequest as _,
    CreatePartitionsResponse as _, CreateTopicsRequest as _, CreateTopicsResponse as _,
    DeleteAclsRequest as _, DeleteAclsResponse as _, DeleteGroupsRequest as _,
    DeleteGroupsResponse as _, DeleteRecordsRequest as _, DeleteRecordsResponse as _,
    DeleteShareGroupOffsetsRequest as _, DeleteShareGroupOffsetsResponse as _,
    DeleteTopicsRequest as _, DeleteTopicsResponse as _, DescribeAclsRequest as _,
    DescribeAclsResponse as _, DescribeClientQuotasRequest as _, DescribeClientQuotasResponse as _,
    DescribeClusterRequest as _, DescribeClusterResponse as _, DescribeConfigsRequest as _,
    DescribeConfigsResponse as _, DescribeGroupsRequest as _, DescribeGroupsResponse as _,
    DescribeLogDirsRequest as _, DescribeLogDirsResponse as _, DescribeProducersRequest as _,
    DescribeProducersResponse as _, DescribeQuorumRequest as _, DescribeQuorumResponse as _,
    DescribeShareGroupOffsetsRequest as _, DescribeShareGroupOffsetsResponse as _,
    DescribeTopicPartitionsRequest as _, DescribeTopicPartitionsResponse as _,
    DescribeTransactionsRequest as _, DescribeTransactionsResponse as _,
    DescribeUserScramCredentialsRequest as _, DescribeUserScramCredentialsResponse as _,
    ElectLeadersRequest as _, ElectLeadersResponse as _, EndTxnRequest as _, EndTxnResponse as _,
    FetchRequest as _, FetchResponse as _, FindCoordinatorRequest as _,
    FindCoordinatorResponse as _, HeartbeatRequest as _, HeartbeatResponse as _,
    IncrementalAlterConfigsRequest as _, IncrementalAlterConfigsResponse as _,
    InitProducerIdRequest as _, InitProducerIdResponse as _, JoinGroupRequest as _,
    JoinGroupResponse as _, LeaveGroupRequest as _, LeaveGroupResponse as _,
    ListConfigResourcesRequest as _, ListConfigResourcesResponse as _, ListGroupsRequest as _,
    ListGroupsResponse as _, ListOffsetsRequest as _, ListOffsetsResponse as _,
    ListPartitionReassignmentsRequest as _, ListPartitionReassignmentsResponse as _,
    ListTransactionsRequest as _, ListTransactionsResponse as _, MetadataRequest as _,
    MetadataResponse as _, OffsetCommitRequest as _, OffsetCommitResponse as _,
    OffsetDeleteRequest as _, OffsetDeleteResponse as _, OffsetFetchRequest as _,
    OffsetFetchResponse as _, OffsetForLeaderEpochRequest as _, OffsetForLeaderEpochResponse as _,
    OttlaAcknowledgeRequest as _, OttlaAcknowledgeResponse as _, OttlaCompactTopicRequest as _,
    OttlaCompactTopicResponse as _, OttlaDeclareBrokerLostRequest as _,
    OttlaDeclareBrokerLostResponse as _, OttlaDescribeActivityRequest as _,
    OttlaDescribeActivityResponse as _, OttlaDescribeBrokerRequest as _,
    OttlaDescribeBrokerResponse as _, OttlaDescribeCompactionRequest as _,
    OttlaDescribeCompactionResponse as _, OttlaDescribeGroupLagRequest as _,
    OttlaDescribeGroupLagResponse as _, OttlaDescribeHealthRequest as _,
    OttlaDescribeHealthResponse as _, OttlaDescribeQueuesRequest as _,
    OttlaDescribeQueuesResponse as _, OttlaSchemaRegistryRequest as _,
    OttlaSchemaRegistryResponse as _, OttlaStorageRequest as _, OttlaStorageResponse as _,
    ProduceRequest as _, ProduceResponse as _, SaslAuthenticateRequest as _,
    SaslAuthenticateResponse as _, SaslHandshakeRequest as _, SaslHandshakeResponse as _,
    ShareAcknowledgeRequest as _, ShareAcknowledgeResponse as _, ShareFetchRequest as _,
    ShareFetchResponse as _, ShareGroupDescribeRequest as _, ShareGroupDescribeResponse as _,
    ShareGroupHeartbeatRequest as _, ShareGroupHeartbeatResponse as _, SyncGroupRequest as _,
    SyncGroupResponse as _, TxnOffsetCommitRequest as _, TxnOffsetCommitResponse as _,
    UnregisterBrokerRequest as _, UnregisterBrokerResponse as _, UpdateFeaturesRequest as _,
    UpdateFeaturesResponse as _, WriteTxnMarkersRequest as _, WriteTxnMarkersResponse as _,
};
use ottla::protocol::primitive::{
    At as _, DecodeError as _, EncodeError as _, MAX_TAGS as _, Reader as _, SPLICE_MIN_BYTES as _,
    Source as _, WireContext as _, Writer as _,
};
use ottla::protocol::record::{
    BatchBuilder as _, Framing as _, Header as _, Keyed as _, KeyedRecord as _, NewRecord as _,
    Producer as _, ReadError as _, Record as _, RecordContents as _, RecordError as _,
    Records as _, check_framing as _, parse_record as _, read_records as _, renumbered as _,
    split as _, take_keyed as _,
};
use ottla::protocol::record_check::{check_client_batch as _, check_records as _};
use ottla::protocol::value::{Records as _, Text as _};
use ottla::protocol::wire::{
    Field as _, Message as _, Nullable as _, Request as _, Response as _, Wire as _,
    attribute as _, field as _, message as _, structure as _, throttle as _, versions as _,
};
use ottla::protocol::{
    attribute as _, field as _, message as _, structure as _, throttle as _, versions as _,
};
use ottla::raft::applier::{
    AppliedState as _, Applier as _, ApplierConfig as _, Builder as _,
    CheckpointSnapshotBuilder as _, Observer as _, SnapshotSource as _, Snapshots as _,
};
use ottla::raft::blocking::{
    DiskStopped as _, check_compaction_space as _, on_disk as _, swap as _,
};
use ottla::raft::flusher::{
    Fatal as _, FatalHook as _, FlushCallback as _, Flushed as _, Flusher as _, LogFlusher as _,
    PAGE_CACHE_DIRTY_BYTES_MAX as _, is_log_closed as _,
};
use ottla::raft::group::{
    Group as _, GroupConfig as _, Members as _, ProposeError as _, Proposed as _, StartError as _,
};
use ottla::raft::liveness::{
    Ack as _, BEAT_EVERY as _, Beat as _, Claims as _, Due as _, FULL_MESH_BROKERS_MAX as _,
    Footing as _, LEASE as _, Lagging as _, LeadershipVersion as _, LeaseInputs as _,
    Liveness as _, PROMISE as _, RELAY_EVERY as _, Reached as _, Relay as _, SUSPECT_AFTER as _,
    Stand as _,
};
use ottla::raft::log_store::LogStore as _;
use ottla::raft::node::{CachedLease as _, FollowerVersion as _, Node as _, ServingHook as _};
use ottla::raft::refound::{go_on_alone as _, logged_voters as _, stored_voters as _};
use ottla::raft::reserve::{Purpose as _, reserve as _};
use ottla::raft::shared_machine::{Restored as _, RestoredState as _, SharedMachine as _};
use ottla::raft::transport::beats::{BeatThread as _, is_for_beats as _};
use ottla::raft::transport::channel::Channel as _;
use ottla::raft::transport::cleaned::{cleaned_end as _, copy as _};
use ottla::raft::transport::client::{GroupNetwork as _, Peer as _};
use ottla::raft::transport::groups::{
    Answers as _, Asked as _, Behind as _, Groups as _, Member as _, ReplicaHandle as _,
    ReplicaState as _, Standing as _, VoteKind as _, VotePolicy as _, Votes as _,
};
use ottla::raft::transport::lending::{End as _, borrow as _, end as _};
use ottla::raft::transport::link::{Link as _, Replies as _};
use ottla::raft::transport::offsets::ask as _;
use ottla::raft::transport::peers::Peers as _;
use ottla::raft::transport::proto::append_reply::Outcome as _;
use ottla::raft::transport::proto::barrier_reply::Outcome as _;
use ottla::raft::transport::proto::broker_update::Status as _;
use ottla::raft::transport::proto::change_reply::Outcome as _;
use ottla::raft::transport::proto::elect_reply::Outcome as _;
use ottla::raft::transport::proto::entry::Payload as _;
use ottla::raft::transport::proto::join_reply::Outcome as _;
use ottla::raft::transport::proto::join_transaction_request::Topic as _;
use ottla::raft::transport::proto::liveness_client::LivenessClient as _;
use ottla::raft::transport::proto::liveness_server::{
    Liveness as _, LivenessServer as _, SERVICE_NAME as _,
};
use ottla::raft::transport::proto::membership_client::MembershipClient as _;
use ottla::raft::transport::proto::membership_server::{
    Membership as _, MembershipServer as _, SERVICE_NAME as _,
};
use ottla::raft::transport::proto::queue_request::{Action as _, Partition as _};
use ottla::raft::transport::proto::quorum_reply::Outcome as _;
use ottla::raft::transport::proto::refusal::Reason as _;
use ottla::raft::transport::proto::replication_client::ReplicationClient as _;
use ottla::raft::transport::proto::replication_server::{
    Replication as _, ReplicationServer as _, SERVICE_NAME as _,
};
use ottla::raft::transport::proto::vote_request::Kind as _;
use ottla::raft::transport::proto::{
    AppendAuditReply as _, AppendAuditRequest as _, AppendDeadLettersReply as _,
    AppendDeadLettersRequest as _, AppendFrame as _, AppendReply as _, AwaitAppliedReply as _,
    AwaitAppliedRequest as _, BarrierReply as _, BarrierRequest as _, BeatExtension as _,
    BeatReply as _, BeatReplyExtension as _, BeatRequest as _, Behind as _, BrokerUpdate as _,
    ChangeReply as _, ChangeRequest as _, Claim as _, ClaimChanges as _, ClaimsPosition as _,
    CompareReply as _, CompareRequest as _, DirectoryAck as _, DirectoryUpdate as _,
    ElectReply as _, ElectRequest as _, EndReply as _, EndRequest as _, Entry as _, Group as _,
    Groups as _, HelloReply as _, HelloRequest as _, HoldsTransactionReply as _,
    HoldsTransactionRequest as _, Introduction as _, JoinReply as _, JoinRequest as _,
    JoinTransactionReply as _, JoinTransactionRequest as _, Joined as _, LendCleanedReply as _,
    LendCleanedRequest as _, LendReply as _, LendRequest as _, Life as _, LogEnd as _, LogId as _,
    MakeReadyReply as _, MakeReadyRequest as _, Matching as _, PartitionOffsets as _, Peer as _,
    QueueReply as _, QueueRequest as _, QueueStatus as _, Quorum as _, QuorumMember as _,
    QuorumReply as _, QuorumRequest as _, Refusal as _, Relay as _, RequestElectionsReply as _,
    SnapshotChunk as _, SnapshotHead as _, SnapshotReply as _, Target as _, VoteReply as _,
    VoteRequest as _, WriteMarkersReply as _, WriteMarkersRequest as _,
};
use ottla::raft::transport::serve::{
    Heard as _, serve_beats as _, serve_beats_and_hello as _, serve_connection as _,
};
use ottla::raft::transport::service::{Service as _, check_cluster as _};
use ottla::raft::transport::wire::{
    Malformed as _, Target as _, ack as _, append as _, beat as _, group as _, has_records as _,
    id as _, put_ack as _, put_append as _, put_beat as _, put_group as _, put_id as _,
    put_result as _, refuse as _, result as _, size_bytes as _, target as _, vote as _,
};
use ottla::raft::transport::{
    Asked as _, Groups as _, MESSAGE_BYTES_MAX as _, Member as _, PROTOCOL as _, Peers as _,
    ReplicaHandle as _, ReplicaState as _, Standing as _, VoteKind as _, VotePolicy as _,
    Votes as _,
};
use ottla::raft::types::{
    AppendRequest as _, Applied as _, Callback as _, Command as _, ConditionalPayload as _,
    Placed as _, RaftEntry as _, RaftLogId as _, RaftMembership as _, RaftStoredMembership as _,
    RaftVote as _, Runtime as _, TypeConfig as _, decode_membership as _, decode_vote as _,
    encode_membership as _, encode_vote as _, log_id as _, raft_log_id as _,
};
use ottla::raft::unclean_recovery::{
    logged_voters as _, recover_as_only_voter as _, stored_voters as _,
};
use ottla::raft::{
    Applied as _, AppliedState as _, Command as _, Fatal as _, FatalHook as _, Flusher as _,
    Group as _, GroupConfig as _, Node as _, Observer as _, Peers as _, ProposeError as _,
    SharedMachine as _, StartError as _,
};
use ottla::replica::controller::{
    ChangeError as _, ControllerHandle as _, Unavailable as _, Wake as _,
};
use ottla::replica::coordinator::{
    Coordinators as _, NoAnswer as _, Tamper as _, Turn as _, Work as _,
};
use ottla::replica::election::{
    AT_ONCE as _, BEHIND_MAX as _, Elected as _, elect_elsewhere as _, elect_preferred as _,
    hand_over as _,
};
use ottla::replica::leader::{
    Answer as _, BatchResponse as _, Decision as _, Leader as _, Place as _,
    PredictedPosition as _, ReplicaProgress as _,
};
use ottla::replica::quorum::{Quorum as _, QuorumMember as _};
use ottla::replica::set::{Held as _, HostedPartition as _, ReplicaSet as _};
use ottla::replica::watermarks::{
    Published as _, PublishedWatermarks as _, ReadyList as _, Watermarks as _,
};
use ottla::replica::{
    AppendWaitResult as _, Appended as _, CompactionStatus as _, Done as _, FollowerState as _,
    MendPatience as _, PendingAppend as _, Publisher as _, ReadFailure as _, ReadLimit as _,
    RepairWait as _, Replica as _, ReplicaSet as _, Submission as _, SubmitCallback as _,
    SubmitError as _, Submitted as _, Waited as _, close_log as _, log_config as _,
};
use ottla::security::audit::{Audit as _, Event as _, rfc_3339 as _};
use ottla::security::authority::{
    Authority as _, CertificateAuthority as _, Issued as _, IssuedCertificate as _,
};
use ottla::security::buckets::{Bucket as _, Buckets as _};
use ottla::security::peers::SecureNetwork as _;
use ottla::security::sasl::{
    AuthenticationFailure as _, Exchange as _, ExchangeContext as _, ExchangeStep as _,
    Failure as _, Login as _, Setting as _, Step as _,
};
use ottla::security::scram::{Client as _, credential as _, nonce as _, salted_password as _};
use ottla::security::tls::{
    FILES as _, client_config as _, connect as _, expiries as _, local_config as _,
    profile_config as _, server_name as _, unverified_config as _,
};
use ottla::security::{ADMIN as _, Collector as _, Principal as _, Security as _};
use ottla::server::brokers::{BrokerEndpoint as _, Reachable as _};
use ottla::server::call::Call as _;
use ottla::server::checks::checks as _;
use ottla::server::configs::{
    BrokerConfig as _, DEFAULT_REPLICATION as _, SUPER_USERS as _, broker_configs as _,
    default_replication_factor as _,
};
use ottla::server::connection as _;
use ottla::server::connection::{ConnectionError as _, Reply as _, Slot as _};
use ottla::server::dispatch::{Call as _, Peer as _};
use ottla::server::error::{
    batch as _, controller as _, fenced as _, leader_epoch as _, missing_partition as _,
    not_in_transaction as _, read as _, replica_read as _, submit as _,
};
use ottla::server::formation::{ClusterFormation as _, Formation as _};
use ottla::server::group_lags::GroupLags as _;
use ottla::server::handlers as _;
use ottla::server::handlers::add_offsets_to_txn::handle as _;
use ottla::server::handlers::add_partitions_to_txn::handle as _;
use ottla::server::handlers::admin::{
    compact_topic as _, declare_broker_lost as _, describe_broker as _, describe_compaction as _,
    describe_group_lag as _,
};
use ottla::server::handlers::alter_client_quotas::handle as _;
use ottla::server::handlers::alter_configs::handle as _;
use ottla::server::handlers::alter_partition_reassignments::handle as _;
use ottla::server::handlers::alter_replica_log_dirs::handle as _;
use ottla::server::handlers::alter_user_scram_credentials::handle as _;
use ottla::server::handlers::api_versions::{LEVEL_FEATURE as _, handle as _, unsupported as _};
use ottla::server::handlers::batch_sampler::BatchSampler as _;
use ottla::server::handlers::compaction::{COMPACT as _, CompactionStatus as _, STATUS as _};
use ottla::server::handlers::consumer_group_describe::handle as _;
use ottla::server::handlers::consumer_group_heartbeat::handle as _;
use ottla::server::handlers::create_acls::handle as _;
use ottla::server::handlers::create_partitions::handle as _;
use ottla::server::handlers::create_topics::handle as _;
use ottla::server::handlers::delete_acls::handle as _;
use ottla::server::handlers::delete_groups::handle as _;
use ottla::server::handlers::delete_records::handle as _;
use ottla::server::handlers::delete_topics::handle as _;
use ottla::server::handlers::describe_acls::handle as _;
use ottla::server::handlers::describe_activity::handle as _;
use ottla::server::handlers::describe_client_quotas::handle as _;
use ottla::server::handlers::describe_cluster::handle as _;
use ottla::server::handlers::describe_configs::handle as _;
use ottla::server::handlers::describe_groups::handle as _;
use ottla::server::handlers::describe_health::handle as _;
use ottla::server::handlers::describe_log_dirs::handle as _;
use ottla::server::handlers::describe_producers::handle as _;
use ottla::server::handlers::describe_quorum::handle as _;
use ottla::server::handlers::describe_topic_partitions::handle as _;
use ottla::server::handlers::describe_transactions::handle as _;
use ottla::server::handlers::describe_user_scram_credentials::handle as _;
use ottla::server::handlers::elect_leaders::handle as _;
use ottla::server::handlers::end_txn::handle as _;
use ottla::server::handlers::enforce::ENFORCE as _;
use ottla::server::handlers::fetch::handle as _;
use ottla::server::handlers::fetch_session::{
    Answer as _, Ask as _, EVICTION_AGE as _, FetchPosition as _, FetchSessionCache as _,
    Finished as _, Key as _, PARTITIONS_MAX as _, PartitionFetchResult as _, PartitionKey as _,
    PendingFetch as _, SessionRequest as _, SessionResponse as _, Sessions as _, Ticket as _,
    TopicKey as _, Want as _,
};
use ottla::server::handlers::find_coordinator::handle as _;
use ottla::server::handlers::heartbeat::handle as _;
use ottla::server::handlers::incremental_alter_configs::handle as _;
use ottla::server::handlers::init_producer_id::handle as _;
use ottla::server::handlers::join_group::handle as _;
use ottla::server::handlers::leave_group::handle as _;
use ottla::server::handlers::list_config_resources::handle as _;
use ottla::server::handlers::list_groups::handle as _;
use ottla::server::handlers::list_offsets::handle as _;
use ottla::server::handlers::list_partition_reassignments::handle as _;
use ottla::server::handlers::list_transactions::handle as _;
use ottla::server::handlers::metadata::handle as _;
use ottla::server::handlers::offset_commit::handle as _;
use ottla::server::handlers::offset_delete::handle as _;
use ottla::server::handlers::offset_fetch::handle as _;
use ottla::server::handlers::offset_for_leader_epoch::handle as _;
use ottla::server::handlers::produce::handle as _;
use ottla::server::handlers::sasl_authenticate::handle as _;
use ottla::server::handlers::sasl_handshake::handle as _;
use ottla::server::handlers::schema_registry::handle as _;
use ottla::server::handlers::share as _;
use ottla::server::handlers::share::acknowledge::{for_session as _, handle as _};
use ottla::server::handlers::share::describe::handle as _;
use ottla::server::handlers::share::fetch::handle as _;
use ottla::server::handlers::share::heartbeat::handle as _;
use ottla::server::handlers::share::offsets::{alter as _, delete as _, describe as _};
use ottla::server::handlers::share::queues::handle as _;
use ottla::server::handlers::storage::handle as _;
use ottla::server::handlers::sync_group::handle as _;
use ottla::server::handlers::txn_offset_commit::handle as _;
use ottla::server::handlers::unregister_broker::handle as _;
use ottla::server::handlers::update_features::handle as _;
use ottla::server::handlers::write_txn_markers::handle as _;
use ottla::server::listener::OpenListener as _;
use ottla::server::log_limiter::LogLimiter as _;
use ottla::server::memory::{Held as _, MemoryPermit as _, RequestMemory as _, Stopping as _};
use ottla::server::parsed_schemas::{ParsedSchemas as _, dependencies as _};
use ottla::server::reply::{ConnectionError as _, Reply as _, ReplySlot as _, Slot as _};
use ottla::server::scan_cache::{PartitionsVersion as _, ScanCache as _, Scanned as _};
use ottla::server::schemas::{
    RegistryApi as _, RegistryRequest as _, Schemas as _, WorkQueue as _, alias_of as _,
};
use ottla::server::session::{Quotas as _, Session as _};
use ottla::server::throttle::{RATES as _, Throttle as _, rate as _};
use ottla::server::{
    ACCEPT_BACKOFF as _, ACCEPT_REST as _, Context as _, Limits as _, Loggers as _,
    TopicDefaults as _, TransactionRules as _, Upgrade as _, serve as _, serve_all as _,
};
use ottla::sync::order::{
    Background as _, Began as _, Config as _, Controller as _, Direct as _, DiskNames as _,
    DiskOpen as _, Draws as _, Journal as _, JournalFile as _, Lag as _, Leader as _, Leaf as _,
    Life as _, Liveness as _, Loaded as _, Log as _, Parked as _, Partition as _, Queue as _,
    Rank as _, Segment as _, Serving as _, Sessions as _, Streams as _, Wakeup as _, WalFiles as _,
    WalRecycling as _, WalSegments as _, Watermarks as _, Writer as _,
};
use ottla::sync::threads::{holders as _, report as _};
use ottla::sync::{
    Mutex as _, MutexGuard as _, ReadGuard as _, RwLock as _, WriteGuard as _, broken as _,
    end_broker_on_panic as _, holds as _, on_broken as _,
};
use ottla::testing::{StartError as _, TestCluster as _};
