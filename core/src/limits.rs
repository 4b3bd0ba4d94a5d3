//! Every limit in the system as a named constant, with compile-time checks between them.
//!
//! A number that protects memory, time or a peer belongs here. Its name carries the unit, and its
//! comment gives the reason.

/// Most shards one stripe may have. Wider stripes make repair read more and gain little overhead.
pub const STRIPE_SHARDS_MAX: usize = 32;
/// Width the policy compiler does not exceed on its own, so that one repair stays cheap.
pub(crate) const STRIPE_WIDTH_DEFAULT: usize = 20;
/// Highest limit of shards per provider that a scheme can store. Half a compiled stripe is enough.
pub(crate) const PROVIDER_SPREAD_MAX: u8 = 11;

/// Size at which a data pack is closed.
pub const PACK_BYTES_DEFAULT: usize = 32 << 20;
/// Hard limit on a pack, padding and chunk table included.
pub const PACK_BYTES_MAX: usize = 64 << 20;
/// Most chunks in one pack; bounds the chunk table and the commit command.
pub const PACK_CHUNKS_MAX: usize = 32_768;

/// Shards are verified and served in blocks of this size.
pub const SHARD_BLOCK_BYTES: usize = 64 << 10;
/// Largest shard payload accepted by a node.
pub const SHARD_BYTES_MAX: usize = 64 << 20;
/// Most ranges one `Get` may ask of a shard.
pub const SHARD_RANGES_MAX: usize = 4_096;
/// Concurrent reads of single blocks from a corrupt shard.
pub(crate) const SALVAGE_READS_IN_FLIGHT: usize = 8;

/// Largest plaintext of a chunk.
pub const CHUNK_BYTES_MAX: usize = 8 << 20;
/// Most chunk ids in one lookup or locate call.
pub const LOOKUP_CHUNKS_MAX: usize = 4_096;
/// Chunks in a reader's first locate call. Batches grow while replies are fast, because each chunk
/// may cost a seek on a busy disk.
pub const LOCATE_BATCH_FIRST: usize = 512;
/// Most packs in one commit call.
pub const COMMIT_PACKS_MAX: usize = 64;
/// Chunks at which writers close a pack or a commit, and chunks of heavy commands that the leader
/// has in flight. Applying this many blocks other commands for about 70 ms.
pub const COMMIT_CHUNKS: usize = 4_096;
/// A command with more chunks than this is heavy, and waits for its repository's turn.
pub const LIGHT_COMMAND_CHUNKS_MAX: usize = 512;

/// Largest gRPC message either side decodes.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Payload of one frame of a shard stream or a Raft snapshot stream.
pub const FRAME_BYTES: usize = 256 << 10;
/// Bytes of an upload that a node takes from a side channel at a time.
pub const SIDE_FRAME_BYTES: usize = 4 * FRAME_BYTES;
/// A smaller transfer costs less in its gRPC call than through a side channel.
pub const SIDE_TRANSFER_BYTES_MIN: u64 = 16 << 10;
/// Threads that one node's files may block. A hung store must leave some to the others in its process.
pub const DISK_THREADS_MAX: usize = 384;
/// Largest catalogue command accepted for the Raft log.
pub const COMMAND_BYTES_MAX: usize = 6 << 20;
/// Largest list of members, which one reply holds. That is about 15,000 clients.
pub const MEMBER_LIST_BYTES_MAX: usize = 5 << 20;
/// Longest key of an entry in that list.
pub const MEMBER_KEY_BYTES_MAX: usize = 128;
/// Most rows returned by one page of any listing.
pub const PAGE_ROWS_MAX: usize = 1_000;
/// Most nodes a cluster lists.
pub const NODES_LISTED_MAX: usize = 10_000;

/// Longest name of a repository, node, region or zone, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Longest name of a file in a directory, in bytes; file systems allow 255, some network ones a
/// little more.
pub const ENTRY_NAME_BYTES_MAX: usize = 4_096;
/// Largest sealed snapshot description, in bytes.
pub const SNAPSHOT_SEALED_BYTES_MAX: usize = 1 << 20;
/// Largest live bitmap of a snapshot, serialised, in bytes.
pub const SNAPSHOT_BITMAP_BYTES_MAX: usize = 4 << 20;
/// Largest sealed client-side configuration of a repository.
pub const REPO_CONFIG_BYTES_MAX: usize = 64 << 10;
/// Largest key slot.
pub const KEY_SLOT_BYTES_MAX: usize = 4 << 10;
/// Largest catalogue row, key and value together. A snapshot with its bitmap is the largest.
const ROW_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// Most HTTP connections to a node at a time; monitors and scripts need few.
pub const WEB_CONNECTIONS_MAX: usize = 64;
/// Most HTTP connections per caller, queued ones included.
pub const WEB_CONNECTIONS_PER_CALLER_MAX: usize = 32;
/// Timeout for receiving the headers of an HTTP request.
pub const WEB_HEADER_MS: u64 = 10_000;
/// Longest life of an HTTP connection.
pub const WEB_REQUEST_MS: u64 = 120_000;
/// Most jobs that a cluster knows.
pub const JOBS_MAX: usize = 20_000;
/// The same below feature level 15.
pub const JOBS_FORMER_MAX: usize = 10_000;
/// Most health codes that a machine reports for one job.
pub const JOB_CODES_MAX: usize = 16;
/// Longest of those codes, and longest name of a failure's cause.
pub const JOB_WORD_BYTES_MAX: usize = 32;
/// Largest sealed details of a job.
pub const JOB_DETAILS_BYTES_MAX: usize = 16 << 10;
/// Most jobs per repository.
pub const JOBS_PER_REPO_MAX: usize = 1_000;
/// Longest lease that an agent can hold on a job without renewing it.
pub const JOB_RUN_MS_MAX: u64 = 3_600_000;
/// Most machines that can be invited.
pub const MACHINES_MAX: usize = 10_000;
/// Most clients that have grants.
pub const CLIENTS_MAX: usize = 11_000;
/// The same below feature level 15.
pub const CLIENTS_FORMER_MAX: usize = 1_000;
/// Of either limit, this many are kept for cluster-wide grants, so that no repository's administrator can use it up.
pub const CLIENTS_RESERVED: usize = 500;
/// Most per-repository grants of one client. A cluster-wide grant covers all repositories.
pub const CLIENT_REPOS_MAX: usize = 1_000;
/// Denied calls that a node records per client within [`DENIALS_WINDOW_MS`]. Further ones are only
/// counted, so retries cannot flood the log or the audit chain.
pub const DENIALS_RECORDED_MAX: u32 = 20;
/// Window for [`DENIALS_RECORDED_MAX`].
pub const DENIALS_WINDOW_MS: u64 = 60_000;
/// How long a revocation waits for every node to apply it.
pub const REVOKE_WAIT_MS: u64 = 3_000;
/// Interval at which a revocation polls the nodes that have not applied it.
pub const REVOKE_POLL_MS: u64 = 50;
/// Most key slots of a repository.
pub const KEY_SLOTS_MAX: usize = 32;
/// Longest `host:port` of a node, in bytes.
pub const NODE_ADDR_BYTES_MAX: usize = 280;
/// A page of rows that may be large, such as snapshots, ends after this many bytes.
pub const PAGE_BYTES_MAX: usize = 4 << 20;
/// Degraded packs that one snapshot commit scans. Beyond this, the reported count is a lower bound.
pub const DEGRADED_SCAN_ROWS_MAX: usize = 16_384;
/// Default time that forgotten snapshots stay in the trash. A week is enough to notice a mistake
/// after a holiday weekend.
pub const TRASH_MS_DEFAULT: u64 = 7 * 24 * 3_600_000;
/// Most packs in one command of garbage collection.
pub const GARBAGE_PACKS_MAX: usize = 256;
/// Most chunks in the packs that one command drops. Each is a row to delete, which blocks other
/// commands.
pub const GARBAGE_CHUNKS_MAX: usize = 2_048;
/// Compacted packs that one garbage collection round writes. A round whose scan was slow may write
/// more.
pub const COMPACTIONS_PER_ROUND: usize = 4;
/// A cluster writes one compacted pack at a time per this many storage nodes.
pub const NODES_PER_COMPACTION: usize = 3;
/// Most compacted packs that one node writes at a time. Each is in memory with its shards.
pub const COMPACTIONS_IN_FLIGHT_MAX: usize = 4;
/// A pack is worth compacting when less than this percentage of its chunks is live.
pub const SPARSE_PERCENT_DEFAULT: u64 = 60;
/// Largest configuration, key or passphrase file, in bytes.
pub const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;
/// Largest list of paths or patterns, in bytes: several million lines.
pub const LIST_FILE_BYTES_MAX: u64 = 1 << 30;
/// Pauses before each retry of a file system call that failed with a transient error.
pub const SOURCE_RETRY_MS: [u64; 3] = [5, 25, 125];
/// How long a backup waits for a file lease to be released. Linux breaks one after 45 seconds.
pub const FILE_LEASE_WAIT_MS: u64 = 50_000;
/// Interval between the checkpoints of a long backup. Checkpointed data is not uploaded again after
/// a crash.
pub const CHECKPOINT_MS: u64 = 180_000;
/// A checkpoint that no later run replaces expires after this much catalogue time.
pub const CHECKPOINT_KEEP_MS: u64 = 30 * 24 * 3_600_000;
/// Most snapshots in one command.
pub const SNAPSHOTS_PER_COMMAND_MAX: usize = 1_024;
/// Snapshots that one audit record lists. The rest are covered by a count and a hash.
pub const AUDIT_SNAPSHOTS_MAX: usize = 16;
/// Longest audit record: a retention policy, or the changes of a topology, and some names.
pub const AUDIT_RECORD_BYTES_MAX: usize = 4 << 10;
/// A garbage collection call starts no new work after this long, well within the call's deadline.
/// The client calls again if work remains.
pub const COLLECT_CALL_MS: u64 = CATALOGUE_CALL_MS / 3;
/// Most orphans in one command.
pub const ORPHANS_MAX: usize = 256;
/// Longest retention policy in its readable form, in bytes.
pub const RETENTION_BYTES_MAX: usize = 1_024;
/// Most tags of a snapshot that retention knows.
pub const SNAPSHOT_TAGS_MAX: usize = 64;
/// Most packs in one recheck.
pub const RECHECK_PACKS_MAX: usize = 1_024;
/// Page size of a Raft snapshot of the catalogue.
pub const RAFT_SNAPSHOT_PAGE_BYTES: usize = 512 << 10;
/// Rows read per batch for a Raft snapshot, and deleted per batch from a replaced catalogue.
pub const RAFT_SNAPSHOT_BATCH_ROWS: usize = 256;

/// Most bytes of a pack that a reader fetches in one batch. A typical pack fits, because splitting
/// one reads decoded ranges at the boundary twice.
pub const FETCH_BATCH_BYTES: u64 = 40 << 20;
/// Reads of two chunks are coalesced when the gap between them is at most this large.
pub const FETCH_GAP_BYTES: u64 = SHARD_BLOCK_BYTES as u64;
/// Concurrent small fetch batches per reader on a short link.
pub const FETCHES_IN_FLIGHT: usize = 8;
/// A longer link gets one more concurrent batch per millisecond of round trip, up to this many.
pub const FETCHES_IN_FLIGHT_MAX: usize = 64;
/// Most bytes of concurrent fetch batches per reader on a short link. This dominates the memory use
/// of a restore.
pub const FETCHING_BYTES_MAX: u64 = 80 << 20;
/// Degraded stripes whose downloads a restore keeps, for a pack that continues in its next window.
pub(crate) const RECENT_STRIPES: usize = 3;
/// Plaintext that a reader decrypts and hands on at a time.
pub const FETCH_OPEN_BYTES: usize = 2 << 20;
/// Concurrent locate calls per reader, while replies are fast.
pub const LOCATES_IN_FLIGHT: usize = 4;
/// Most nodes that a client connects to before it needs them.
pub const WARM_CONNECTIONS_MAX: usize = 32;
/// Most chunk uses a restore plans at a time.
pub const WINDOW_USES_MAX: usize = 32_768;
/// Most bytes of files a restore plans at a time.
pub const WINDOW_BYTES_MAX: u64 = 256 << 20;
/// Most bytes of patches in a window. They are held until the chunks that they change arrive.
pub const WINDOW_PATCH_BYTES_MAX: u64 = 128 << 20;
/// A chunk that repeats its predecessor counts towards [`WINDOW_BYTES_MAX`] at its size divided by
/// this.
pub const WINDOW_REPEAT_DISCOUNT: u64 = 16;
/// Files up to this size are put together in memory and written in batches; larger ones go straight
/// to disk.
pub const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;
/// Most bytes of small files a restore plans at a time, since they may all wait in memory for their
/// last chunk.
pub const WINDOW_SMALL_BYTES_MAX: u64 = 48 << 20;
/// Small files written in one go.
pub const SMALL_FILES_BATCH: usize = 128;
/// File bytes in one window of a dump. Data that arrives out of order is buffered in memory.
pub const DUMP_WINDOW_BYTES: u64 = 64 << 20;
/// Plaintext of file and directory chunks that a mounted view caches.
pub const VIEW_CACHE_BYTES: usize = 64 << 20;
/// Read-ahead of a view for sequential reads.
pub const VIEW_AHEAD_BYTES: u64 = 8 << 20;
/// Minimum interval between a view's refreshes of the snapshot list. It refreshes only on access.
pub const VIEW_RELIST_MS: u64 = 3_000;
/// Bytes of tree packs that a reader keeps in memory.
pub const TREE_CACHE_BYTES: u64 = 32 << 20;
/// Default size limit of one repository's local cache. It holds the trees of several million files.
pub const LOCAL_CACHE_BYTES_DEFAULT: u64 = 2 << 30;
/// Chunks that were not used for this many days are removed from the local cache.
pub const LOCAL_CACHE_UNUSED_DAYS: u64 = 30;
/// The local cache stops growing when its file system has less free space than this.
pub const LOCAL_CACHE_FREE_BYTES_MIN: u64 = 256 << 20;
/// Packs a deep check holds at a time, each whole in memory.
pub const CHECK_PACKS_IN_FLIGHT: usize = 2;
/// Unreadable chunks that one fetch tries in their other stored forms at a time.
pub const FALLBACK_CHUNKS_MAX: usize = 8;
/// Largest git index that a backup reads, and the most bytes of paths that it keeps of one.
pub const GIT_INDEX_BYTES_MAX: usize = 512 << 20;
/// Deepest directory a walk follows.
pub const TREE_DEPTH_MAX: usize = 2_048;

/// Deadline of a catalogue call, leader search included, per attempt.
pub const CATALOGUE_CALL_MS: u64 = 10_000;
/// Deadline of a call that scans the whole catalogue. A hundred million packs take an hour. A dead
/// node is detected earlier, because it stops responding.
pub const SCAN_CALL_MS: u64 = 6 * 3_600_000;
/// Deadline of a call that looks up hundreds of rows. That takes minutes on a heavily shared hard
/// disk.
pub const ROWS_CALL_MS: u64 = 600_000;
/// How long a heartbeat of a new node waits for the leader's call back to that node.
pub const CALL_BACK_WAIT_MS: u64 = 1_000;
/// The status names a node that cannot be called back for this long after its last heartbeat.
pub const CALL_BACK_REPORTED_MS: u64 = 30_000;
/// A certificate is reported this many days before it expires.
pub const CERTIFICATE_WARNING_DAYS: u64 = 120;
/// A node reports the certificate of a client for this long after the client last connected.
pub const CLIENT_CERTIFICATE_REPORTED_MS: u64 = 8 * 86_400_000;
/// Deadline to open a connection, handshake included.
pub const CONNECT_MS: u64 = 3_000;
/// Size of the pieces in which a partial parity sum is read, computed and sent. A whole number of
/// blocks.
pub const SUM_PIECE_BYTES: usize = 1 << 20;
/// Pieces of a partial sum that are computed ahead of the one being sent.
pub const SUM_PIECES_AHEAD: usize = 2;
/// Concurrent shard rebuilds, and concurrent partial sums, per node. Further ones queue.
pub const BUILDS_IN_FLIGHT_MAX: usize = 8;
/// Plain copies of shards that may run beyond the limits for rebuilds.
pub const MOVES_EXTRA_MAX: usize = 28;
/// A copy that takes no longer than this shows that its link can take another.
pub const MOVE_QUICK_MS: u64 = 3_000;
/// Deadline for a shard stream to make progress.
pub const SHARD_STALL_MS: u64 = 10_000;
/// Minimum upload rate in bytes per millisecond. A slower upload yields its slot, so that none
/// holds one indefinitely.
pub const PUT_BYTES_PER_MS_MIN: u64 = 2;
/// Bytes of an upload that may still sit in local HTTP/2 and socket buffers after its last frame
/// was accepted.
pub const PUT_BUFFERED_BYTES: usize = 7 << 18;
/// Rate at which those buffers are assumed to drain on a slow link that two packs share, in bytes
/// per millisecond.
pub const PUT_BYTES_PER_MS_SLOW_LINK: u64 = 8;
/// The assumed drain rate once the link has proved several times faster than this.
pub const PUT_BYTES_PER_MS_FAST_LINK: u64 = 32;
/// Deadline for one frame of a shard stream. A frame shows no progress until it is complete, so
/// this allows for a slow link.
pub const FRAME_MS: u64 = SHARD_STALL_MS + FRAME_BYTES as u64 / PUT_BYTES_PER_MS_SLOW_LINK;
/// Deadline for a node to re-read one whole shard.
pub const SHARD_VERIFY_MS: u64 = 60_000;
/// How long an unreachable or full node is avoided, so that it costs one timeout and not one per
/// pack.
pub(crate) const NODE_BACKOFF_MS: u64 = 20_000;
/// How many times that backoff doubles while the node stays unreachable.
pub(crate) const NODE_BACKOFF_DOUBLINGS: u32 = 3;
/// Pause before a put is tried a second time on an unreachable node.
pub(crate) const PUT_RETRY_MS: u64 = 200;
/// A shard read that takes longer than this plus its transfer time is hedged by decoding from other
/// shards.
pub(crate) const HEDGE_MS: u64 = 500;
/// Added to the hedge delay of a read whose hedge would cost money.
pub(crate) const HEDGE_PAID_MS: u64 = 10_000;
/// The least difference between read costs, in millionths per GiB, that is money. Smaller ones only
/// rank free sources.
pub(crate) const PRICE_STEP_MICROS: u64 = 1_000;
/// Round trips added to the hedge delay. A new connection and TCP slow start take several.
pub(crate) const HEDGE_ROUND_TRIPS: u32 = 3;
/// A call that locates chunks is also sent to a second node after this long. A cut connection takes
/// [`LINK_DEAD_MS`] to fail.
pub const LOCATE_HEDGE_MS: u64 = 2_000;
/// A link with a round trip of this length gets more data in flight.
pub(crate) const LINK_LONG_MS: u64 = 10;
/// Most packs that a backup, or batches that a reader, adds to its data in flight on such a link.
pub(crate) const LINK_EXTRA_BATCHES_MAX: u64 = 3;
/// Bytes of other reads that may be queued before a read on a busy connection.
pub(crate) const HEDGE_QUEUED_BYTES: u64 = 8 << 20;
/// Data in flight is this multiple of the bandwidth-delay product. A transfer takes several round
/// trips.
pub(crate) const LINK_WINDOW_FACTOR: u64 = 4;
/// Highest throughput that the hedge delay assumes, in bytes per millisecond.
pub(crate) const HEDGE_BYTES_PER_MS: u64 = 16 << 10;
/// Throughput assumed before any read was measured. It is low because needless hedges hurt slow
/// links most.
pub(crate) const HEDGE_BYTES_PER_MS_FIRST: u64 = 2 << 10;
/// Smallest read that counts as a throughput sample. Smaller reads measure latency.
pub const THROUGHPUT_SAMPLE_BYTES_MIN: u64 = 1 << 20;
/// Throughput samples kept.
pub const THROUGHPUT_SAMPLES_KEPT: usize = 16;
/// How long a node whose read was hedged is deprioritised.
pub(crate) const NODE_SLOW_MS: u64 = 5_000;
/// How long a node that fell silent during a read is deprioritised. Each retry stalls a read.
pub(crate) const NODE_SILENT_MS: u64 = 60_000;
/// How long a node that the cluster reports as slow is deprioritised, unless a newer report clears
/// it.
pub const NODE_SLOW_REPORTED_MS: u64 = 150_000;
/// Heartbeat round-trip samples kept per node. The minimum is taken as its latency.
pub const RTTS_KEPT: usize = 10;
/// Disk latency samples kept. The median is used.
pub const DISK_LATENCY_SAMPLES_KEPT: usize = 16;
/// Fewest disk latency samples that give a result.
pub const DISK_LATENCY_SAMPLES_MIN: usize = 8;
/// Age at which a disk latency sample expires.
pub const DISK_LATENCY_WINDOW_MS: u64 = 60_000;
/// A node is slow if its latency is this many times that of others in its region, and also reaches
/// [`RTT_SLOW_MS`] or [`DISK_SLOW_MS`].
pub const SLOW_FACTOR: u32 = 10;
/// Lowest heartbeat round-trip time that can count as slow.
pub const RTT_SLOW_MS: u64 = 50;
/// Lowest latency of a disk call of up to 1 MiB that can count as slow.
pub const DISK_SLOW_MS: u64 = 250;
/// Round-trip or disk latency that counts as slow regardless of other nodes.
pub const SLOW_ALWAYS_MS: u64 = 1_000;
/// Flaps tolerated within [`FLAP_WINDOW_MS`]. A node that flaps more often is held down when it
/// returns.
pub const FLAPS_TOLERATED: usize = 2;
/// Window in which flaps are counted.
pub const FLAP_WINDOW_MS: u64 = 600_000;
/// Most flaps remembered per node.
pub const FLAPS_KEPT: usize = 16;
/// Longest hold-down of a flapping node.
pub const FLAP_HOLD_MAX_MS: u64 = 300_000;
/// Concurrent requests to a bucket, unless its `connections` option says otherwise.
pub const BUCKET_CONNECTIONS: usize = 32;
/// The same for a remote of rclone. Many SFTP accounts allow ten connections.
pub const RCLONE_CONNECTIONS: usize = 8;
/// The highest value of the `connections` option.
pub const STORE_CONNECTIONS_MAX: usize = 256;
/// A larger transfer takes a place in the scheduler's window.
pub const SMALL_TRANSFER_BYTES: u64 = 64 << 10;
/// The window at first, which fits a stripe.
pub(crate) const TRANSFER_WINDOW_FIRST: usize = 8;
/// The smallest window. One transfer fills the line while the other waits for its response.
pub(crate) const TRANSFER_WINDOW_MIN: usize = 2;
/// The largest window.
pub(crate) const TRANSFER_WINDOW_MAX: usize = 64;
/// A window of large shards is smaller, so that they take about this much memory.
pub(crate) const TRANSFER_BYTES_MAX: u64 = 256 << 20;
/// The window shrinks while each transfer gets less than this share of the line (1 Mbit/s).
pub(crate) const TRANSFER_BYTES_PER_MS_MIN: u64 = 125;
/// The part of a transfer's duration that is put down to latency.
pub(crate) const TRANSFER_LATENCY_MS: u64 = 5_000;
/// How long maintenance lets clients go first. Repair must not starve on a node that is always busy.
pub(crate) const MAINTENANCE_YIELD_MS: u64 = 600_000;
/// How long a command waits while none of its machine's remote stores answers.
pub const LINE_OUTAGE_MS: u64 = 600_000;
/// Further attempts at a backup after those that outlasted a lease. A first backup may see many outages
/// and sleeps.
pub const BACKUP_RESUMPTIONS: usize = 30;
/// How long a successful check of a store's ownership markers permits changes to its shards.
pub const OWNERSHIP_LEASE_MS: u64 = 2_000;
/// How often a caller asks a node for the progress of a transfer with its remote store.
pub const TRANSFER_POLL_MS: u64 = 500;
/// A bucket request fails after this long without progress.
pub const BUCKET_REQUEST_MS: u64 = 20_000;
/// The slowest upload to a bucket that its sender waits for if the node reports no progress, as earlier
/// releases do not. In bytes a millisecond (1 Mbit/s).
pub const BUCKET_BYTES_PER_MS_MIN: u64 = 125;
/// Credentials from an AWS profile are read again after this long.
pub const BUCKET_PROFILE_MS: u64 = 300_000;
/// Most versions of one object that one removal deletes.
pub const BUCKET_VERSIONS_MAX: usize = 16;
/// Longest pause between claiming a prefix and checking that no other node has overwritten the
/// claim.
pub const BUCKET_CLAIM_MS_MAX: u64 = 5_000;
/// Deadline to open a connection to a bucket's server. On a full line each round trip can take a second.
pub const BUCKET_CONNECT_MS: u64 = 10_000;
/// A bucket request is not retried after this long. That outlasts half a minute of throttling, and
/// ends before a shard's sender gives up.
pub const BUCKET_RETRY_MS: u64 = 45_000;
/// The same for a server that cannot be reached at all, because another store can be used instead.
pub const BUCKET_UNREACHABLE_MS: u64 = 1_000;
/// Deadline to complete a multipart upload, which takes some servers minutes.
pub const BUCKET_COMPLETE_MS: u64 = 600_000;
/// Smaller shards stay in the default storage class, because the others bill at least this size.
pub const BUCKET_CLASS_BYTES_MIN: u64 = 128 << 10;
/// Most retries of a bucket request. [`BUCKET_RETRY_MS`] ends them first.
pub const BUCKET_RETRIES_MAX: usize = 500;
/// Longest backoff between those retries.
pub const BUCKET_BACKOFF_MS_MAX: u64 = 2_000;
/// Objects of at least this size are uploaded in parts of this size; an ordinary shard is smaller
/// and takes one request.
pub const BUCKET_PART_BYTES: usize = 16 << 20;
/// Read-ahead for a shard in a bucket, because each request costs money and a round trip.
pub const BUCKET_READ_BYTES: usize = 4 << 20;
/// Largest slot in a bucket, which is read and written whole.
pub const BUCKET_SLOT_BYTES_MAX: u64 = 4 << 10;
/// Capacity that a bucket reports. The sum over all nodes must not overflow.
pub const BUCKET_SPACE_BYTES: u64 = 1 << 52;
/// Free local disk space that is always enough to spool the shards on their way to a bucket.
pub const SPOOL_BYTES: u64 = DISK_RESERVE_BYTES + (PUTS_IN_FLIGHT_MAX * SHARD_BYTES_MAX) as u64;
/// A client that has never had a reply gives up after this long: the addresses are wrong or the
/// cluster is down.
pub const FIRST_CONTACT_MS: u64 = 10_000;
/// A client that has never had a reply also tries the next address after this long.
pub const CONTACT_STEP_MS: u64 = 500;
/// Longest time that a client retries without any success before it gives up on the cluster. A
/// client that has only just started gives up sooner, because it loses little and a person is
/// waiting. A read waits this long for a recently reachable node.
pub const RETRY_BUDGET_MS: u64 = 60_000;
/// Lower bound of the retry budget. It is longer than a leader election.
pub const RETRY_BUDGET_MIN_MS: u64 = 30_000;
/// How long a client waits for a second node to confirm an answer before it accepts the first
/// node's.
pub const CONFIRMATION_WAIT_MS: u64 = CATALOGUE_CALL_MS;
/// A node that scrubs itself reports at least this often.
pub const SCRUB_KEEPALIVE_MS: u64 = 120_000;
/// A session that is not renewed for this long is expired by the leader.
pub const SESSION_LEASE_MS: u64 = 120_000;
/// Clients renew their session this often.
pub const SESSION_RENEW_MS: u64 = 20_000;

/// Longest key in a Kv store.
pub const KV_KEY_BYTES_MAX: usize = 512;
/// Smallest cache of a storage engine. With less, every read goes to disk.
pub const KV_CACHE_BYTES_MIN: u64 = 1 << 20;
/// Cache of the engine that holds Raft log and catalogue, unless the node's configuration says
/// otherwise.
pub const KV_CATALOGUE_CACHE_BYTES: u64 = 64 << 20;
/// Bytes of later writes that a frozen view of the catalogue's store may keep in memory. They take
/// several times as much there.
pub const KV_VIEW_LAG_BYTES_MAX: u64 = 16 << 20;
/// Torn journal ends of that engine that are kept for the operator.
pub const KV_JOURNAL_TAILS_KEPT: usize = 4;
/// Cache of the engine that holds the shard index, unless the node's configuration says otherwise.
pub const KV_INDEX_CACHE_BYTES: u64 = 8 << 20;

/// Most authenticated connections per node.
pub const CONNECTIONS_MAX: usize = 1_536;
/// Most connections per caller. A fleet restore shares one profile, and each restore opens two
/// connections to its first node, so this allows 320 machines.
pub const CONNECTIONS_PER_CALLER_MAX: usize = 640;
/// Connections reserved for other nodes.
pub const CONNECTIONS_OF_NODES: usize = 256;
/// Most concurrent TLS handshakes. One more evicts the oldest.
pub const HANDSHAKES_MAX: usize = 512;
/// Failed handshakes after which a host is blocked, while half of the handshake slots are in use.
pub const HANDSHAKE_FAILURES_MAX: u32 = 20;
/// How long that block lasts, counted from the first failure.
pub const HANDSHAKE_BLOCK_MS: u64 = 10_000;
/// Most hosts whose failed handshakes are tracked.
pub const HANDSHAKE_HOSTS_MAX: usize = 4_096;
/// Streams one connection may have open at a time.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;
/// Most addresses a profile names.
pub const ENDPOINTS_MAX: usize = 64;
/// Longest profile, in bytes.
pub const PROFILE_BYTES_MAX: usize = 256 << 10;
/// Largest HTTP/2 frame on a client's connection. Larger frames save wake-ups, but a keepalive ping
/// waits behind one on a slow link. Nodes keep the default of 16 KiB among themselves, for Raft.
pub const CLIENT_HTTP2_FRAME_BYTES: u32 = 96 << 10;
/// Read buffer of a socket. rustls reads 4 KiB at a time, which would be a system call each.
pub(crate) const SOCKET_READ_BYTES: usize = 128 << 10;
/// Encrypted bytes that a TLS connection hands to its socket in one call: a whole HTTP/2 frame.
pub const TLS_WRITE_BYTES: usize = CLIENT_HTTP2_FRAME_BYTES as usize + (4 << 10);
/// HTTP/2 flow control window of one stream. One shard can fill a link with a high bandwidth-delay
/// product.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// HTTP/2 flow control of one connection, over all its streams.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Flow control budget for all client connections of a node. A new connection gets an equal share,
/// up to [`CONNECTION_WINDOW_BYTES`]. Earlier connections keep their windows, so unread data can
/// reach 530 MiB with 200 connections and 770 MiB at the connection limit.
pub const CLIENT_WINDOWS_BYTES: u32 = 128 << 20;
/// Interval between keepalive pings, in both directions.
pub const KEEPALIVE_INTERVAL_MS: u64 = 5_000;
/// A connection is closed when a ping is unanswered for this long. Pings queue behind all data sent
/// before them.
pub const KEEPALIVE_TIMEOUT_MS: u64 = 60_000;
/// A connection is closed when sent data stays unacknowledged for this long (`TCP_USER_TIMEOUT`).
/// When a dozen connections start together on a slow link, one can stall for ten seconds.
pub const LINK_DEAD_MS: u64 = 20_000;
/// Grace period for running calls when a node stops.
pub const SERVE_STOP_MS: u64 = 2_000;
/// Most ordinals in an error's trailer; with the text it must fit into a header list of 16 KiB.
pub const ERROR_ORDINALS_MAX: usize = 512;
/// Longest error text on the wire, before percent-encoding.
pub const ERROR_TEXT_BYTES_MAX: usize = 1_024;
/// Shard uploads of clients that a node works on at a time; more wait.
pub const PUTS_IN_FLIGHT_MAX: usize = 64;
/// Concurrent shard uploads from one client or node.
pub const PUTS_PER_CALLER_MAX: usize = 32;
/// Concurrent disk reads of shard data per node. Raft votes and commits share the same disk queue.
pub const READS_IN_FLIGHT_MAX: usize = 32;
/// Concurrent disk-bound jobs, such as lookups of many rows. They use threads that the Raft log
/// also needs.
pub(crate) const JOBS_WAITING_MAX: usize = 64;
/// Most uncommitted shard bytes per client and node. A machine has at most eight packs between
/// upload and commit, each with one or two 8 MiB shards per node. This allows a hundred machines
/// that share a credential to wait for a leader at once.
pub const UNCOMMITTED_BYTES_MAX: u64 = 16 << 30;
/// Most nodes of one cluster; bounds the address book, the health table and the topology answer.
pub const NODES_MAX: usize = 1_024;
/// Most changes of the topology in one plan.
pub const TOPOLOGY_CHANGES_MAX: usize = 64;
/// Bad and missing shards that one node's scrub names.
pub const SCRUB_NAMED_MAX: usize = 1_000;
/// Longest time between two listings of a node's store.
pub const STORE_LISTING_MS: u64 = 86_400_000;
/// How long a check waits for a node to list its store.
pub const STORE_LISTING_CALL_MS: u64 = 3_600_000;
/// A bucket with more shards is listed one directory at a time, to bound memory use.
pub const LISTED_AT_ONCE_MAX: u64 = 500_000;
/// Longest pause between attempts that read shards in vain: to repair an unreadable pack, or to
/// verify the replacement of a copy.
pub const FUTILE_READ_PAUSE_MAX_MS: u64 = 3_600_000;
/// Timeout for re-reading a whole shard on the leader's disk after it was moved.
pub const MOVED_SHARD_VERIFY_MS: u64 = 300_000;
/// If a shard that the cluster has written this recently is corrupt, its store is tested for garbling writes.
pub const FRESH_SHARD_MS: u64 = 3_600_000;
/// Garbage collection reports an error once failing exports have kept it from dropping packs for this long.
pub const DROP_EXPORT_WAIT_MS: u64 = 60_000;
/// Regions that may be moved at the same time.
pub const MIGRATIONS_MAX: usize = 8;
/// Verification records kept. The stripe lists of older ones are deleted.
pub const VERIFICATIONS_MAX: usize = 64;
/// Most stripes that one command records as verified, and most stripes of old records that it
/// deletes.
pub const VERIFIED_STRIPES_MAX: usize = 256;
/// Links between regions that a budget can name.
pub const LINK_BUDGETS_MAX: usize = 1_024;
/// Packs scanned per batch for an interactive query.
pub const QUERY_BATCH_PACKS: usize = 256;
/// Repositories that the answer to a what-if names.
pub const WHAT_IF_REPOS_MAX: usize = 64;
/// Snapshots that the answer to a what-if names.
pub const WHAT_IF_SNAPSHOTS_MAX: usize = 64;
/// An interactive scan of all packs sends a keepalive at least this often.
pub const QUERY_KEEPALIVE_MS: u64 = 60_000;
/// Repair tasks that a status lists.
pub const REPAIRS_SHOWN_MAX: usize = 8;
/// Stripes listed for an ambiguous id prefix.
pub const STRIPES_NAMED_MAX: usize = 8;
/// Audit records scanned for a node's last state change.
pub const AUDIT_SCANNED_MAX: u64 = 20_000;
/// Bad shards queued for reporting to the catalogue. Further ones are picked up once the queue has
/// drained.
pub const REPORTS_QUEUED_MAX: usize = 4_096;
/// Concurrent shard rebuilds that the leader runs in a small cluster.
pub const REBUILDS_IN_FLIGHT_MAX: usize = 4;
/// A larger cluster runs one rebuild per this many storage nodes. No node takes part in more than
/// [`BUILDS_IN_FLIGHT_MAX`], so no rebuild queues on a node, where it could be mistaken for stuck.
pub const NODES_PER_REBUILD: usize = 4;
/// Rebuild tasks that the leader queues. Finding more takes another scan of all packs.
pub const REBUILDS_QUEUED_MAX: usize = 8_192;
/// Interval at which queued rebuilds are reprioritised, because a long queue takes hours.
pub const REPAIR_REPLAN_MS: u64 = 15_000;
/// Copies that one sweep deletes before it reports to the catalogue.
pub const SWEEP_COPIES_MAX: usize = 256;

/// Most states of a reliability model. Solving a model of this size takes seconds.
pub(crate) const CHAIN_STATES_MAX: usize = 2_048;
/// Most time steps of a transient solution.
pub(crate) const CHAIN_STEPS_MAX: f64 = 1e7;

/// A snapshot is suspect if its client's clock is further ahead of catalogue time than this. A
/// clock set to local time is up to 14 hours off, which is harmless.
pub(crate) const SUSPECT_AHEAD_MS: u64 = 24 * 3_600_000;
/// A snapshot is suspect if its client's clock is further behind than this. The timestamp is from
/// the start of the run, and a first backup over a slow link can take weeks.
pub(crate) const SUSPECT_BEHIND_MS: u64 = 30 * 86_400_000;
/// A snapshot is suspect if it is smaller than the baseline size divided by this.
pub(crate) const SUSPECT_SHRUNK: u64 = 2;
/// A snapshot is suspect if it is larger than this multiple of the baseline size. Duplicating a
/// tree stays below it.
pub(crate) const SUSPECT_GROWN: u64 = 4;
/// Smaller size changes are never suspect, unless the snapshot is empty.
pub(crate) const SUSPECT_BYTES_MIN: u64 = 1 << 20;
/// The baseline size is the median of this many preceding trusted snapshots.
pub(crate) const SUSPECT_BASELINE_SNAPSHOTS: usize = 5;
/// The baseline expires after this long without a trusted snapshot. An operator has this long to
/// notice.
pub const SUSPECT_BASELINE_MS: u64 = 30 * 86_400_000;
/// Even a small source has collapsed if it shrinks by this factor, as a dump does to its header.
pub(crate) const COLLAPSE_FACTOR: u64 = 10;
/// The least loss to which that applies.
pub(crate) const COLLAPSE_BYTES_MIN: u64 = 16 << 10;
/// The symbolic links that are followed in one path, as in Linux.
pub const SYMLINKS_MAX: usize = 40;
/// How long a file that has left its job stays by default.
pub const KEEP_DELETED_MS: u64 = 30 * 86_400_000;
/// How long retention leaves the snapshots from before a recovery alone.
pub(crate) const RECOVERY_HOLD_MS: u64 = 30 * 86_400_000;

/// A stored retention policy is re-evaluated this often even without new snapshots, because locks
/// expire.
pub const RETENTION_RECHECK_MS: u64 = 3_600_000;
/// An idle leader writes its time to the log this often.
pub const CLOCK_TICK_MS: u64 = 3_600_000;
/// A longer step between two log entries is a jump: no running leader saw that time pass.
pub const CLOCK_STEP_MAX_MS: u64 = 2 * CLOCK_TICK_MS;
/// A jump is accepted once the clock has run on for as long again, or for this long.
pub const CLOCK_PROBATION_MAX_MS: u64 = 90 * 24 * 3_600_000;
/// A jump counts at most this much towards the probation of earlier ones. It must count, because a
/// machine that runs for minutes a day sees little else.
pub const CLOCK_JUMP_CREDIT_MS: u64 = 3 * 24 * 3_600_000;
/// More unconfirmed time than this is reported. Nights and weekends stay below it.
pub const CLOCK_JUMP_REPORTED_MS: u64 = 7 * 24 * 3_600_000;
/// How far an operator's time may be from catalogue time: any hour of a date in any time zone.
pub const CLOCK_CONFIRM_WITHIN_MS: u64 = 26 * 3_600_000;

/// Readers of bucket shards that may each hold a read-ahead buffer. Further readers use smaller
/// requests.
pub const READERS_AHEAD_MAX: usize = 64;

/// Disk space that packs never use, on top of the catalogue's reserve, so that index and logs keep
/// working on a full node.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;
/// How far catalogue exports may exceed a node's capacity, or cut into its disk's reserve. `forget`
/// can wait for an export, and is how a full cluster gets space.
pub const EXPORT_HEADROOM_BYTES: u64 = 64 << 20;

/// Up to this many packs, each status request scans the catalogue. Larger catalogues are scanned in
/// the background.
pub const STATUS_PACKS_AT_ONCE_MAX: u64 = 10_000;

/// A node whose store has not answered within this time starts without it.
pub const STORE_START_MS: u64 = 3_000;
/// Shortest pause before a node looks for its store again.
pub const ATTACH_PAUSE_MIN_MS: u64 = 500;
/// Longest such pause for a bucket, whose requests cost money.
pub const ATTACH_PAUSE_MAX_MS: u64 = 15_000;

/// A leader that cannot confirm itself within this time answers a status as unconfirmed.
pub const STATUS_CONFIRM_MS: u64 = 2_000;
/// How long a node that is up may take to look for its shards of one page of a snapshot's packs.
pub const PROBE_CALL_MS: u64 = 30_000;
/// Shards of such a page that a node opens. In a bucket it opens only the oldest, unless that is missing.
pub const PROBE_SAMPLE_SHARDS: usize = 32;
/// Concurrent requests to the store during a probe.
pub const PROBES_IN_FLIGHT: usize = 32;
/// Pause before a backup probes an unreadable snapshot once more.
pub const PROBE_RETRY_MS: u64 = 2_000;
/// First pause before a failed rebuild is planned again.
pub const REBUILD_PAUSE_MIN_MS: u64 = 1_000;
/// Longest such pause.
pub const REBUILD_PAUSE_MAX_MS: u64 = 60_000;

/// First pause of a failing background worker.
pub const WORKER_PAUSE_MIN_MS: u64 = 100;
/// Longest pause of a failing background worker.
pub const WORKER_PAUSE_MAX_MS: u64 = 10_000;
/// A stopping node gives its workers this long to finish the unit they are in.
pub const WORKER_STOP_MS: u64 = 5_000;

/// A node that keeps calling but cannot be reached for this long counts as down (an asymmetric
/// partition). The same holds for a leader that its followers have not called for this long.
pub const ONE_WAY_MS: u64 = 10_000;
/// Longest backoff of a leader that steps down repeatedly: it stays in office longer each time.
pub const STEP_DOWN_BACKOFF_MAX_MS: u64 = 600_000;
/// Deadline of one append of log entries to another replica; a large command over a slow link takes
/// its time.
pub const RAFT_APPEND_MS: u64 = 30_000;
/// The Raft log is compacted at this size regardless of entry count. Thousands of the largest
/// entries would fill a disk.
pub const RAFT_LOG_BYTES_MAX: u64 = 1 << 30;
/// How long the Raft log of a large catalogue keeps an entry at least: an hour for a node to be
/// away, and half an hour for it to catch up.
pub const RAFT_LOG_KEEP_MS: u64 = 90 * 60_000;
/// A catalogue of this size is large. A smaller one is cheap to resync and to export whole.
pub const CATALOGUE_LARGE_BYTES: u64 = 64 << 20;
/// A replica with more committed entries than this left to apply delays further appends. Those
/// entries wait in memory.
pub const RAFT_UNAPPLIED_ENTRIES_MAX: u64 = 512;
/// Interval for checking whether a replica that received a Raft snapshot has caught up.
pub const RAFT_CATCH_UP_POLL_MS: u64 = 1_000;
/// Longest time that Raft snapshot transfers postpone log compaction. An 80 GB snapshot takes
/// hours.
pub const RAFT_SNAPSHOT_TRANSFER_MS: u64 = 8 * 3_600_000;
/// Longest time that log compaction then waits for the receiver to catch up.
pub const RAFT_CATCH_UP_MS: u64 = 3_600_000;
/// Either side aborts a Raft snapshot transfer that makes no progress for this long.
pub const RAFT_SNAPSHOT_STALL_MS: u64 = 60_000;
/// How long a log purge waits for the Raft snapshot that replaces the entries. Installing one is a
/// single batch.
pub const RAFT_INSTALL_MS: u64 = 30_000;
/// Most open sessions per cluster. Each is a row, and all are scanned every second.
pub const SESSIONS_OPEN_MAX: u64 = 4_096;
/// Ended sessions that are remembered. Beyond this, the older half is deleted.
pub const SESSIONS_ENDED_MAX: u64 = 8_192;
/// Size of a catalogue export part, which bounds the memory of writer and reader.
pub const EXPORT_PART_BYTES: usize = 8 << 20;
/// Number of leading parts that use [`EXPORT_PART_BYTES`].
pub const EXPORT_SMALL_PARTS: u32 = 256;
/// Size of the later parts, so that a 100 GiB catalogue fits.
pub const EXPORT_LARGE_PART_BYTES: usize = 56 << 20;
/// Most parts of one export.
pub const EXPORT_PARTS_MAX: usize = 2_048;
/// No increment is recorded beyond this many exports. A full export still is, because it frees
/// older ones.
pub const EXPORTS_MAX: u64 = 1_024;
/// Most export rows in the catalogue.
pub const EXPORT_ROWS_MAX: usize = EXPORTS_MAX as usize + EXPORT_BASES_KEPT + 1;
/// Full exports that are kept. Deleting one also deletes the increments that only it needs.
pub const EXPORT_BASES_KEPT: usize = 2;
/// After this many increments a small catalogue is exported whole.
pub const EXPORT_INCREMENTS_MAX: usize = 200;
/// After this many recorded increments a large catalogue is exported whole.
pub const EXPORT_LARGE_INCREMENTS_MAX: usize = 400;
/// A large catalogue records one increment per period on average, and this is the shortest period.
/// Unrecorded exports are kept for at least two periods.
pub const EXPORT_RECORD_MS: u64 = 30 * 60_000;
/// The period is [`EXPORT_RECORD_MS`] for each this many bytes of the catalogue.
pub const EXPORT_RECORD_STEP_BYTES: u64 = 1 << 30;
/// The longest period. It bounds the number of unrecorded increments that a recovery reads.
pub const EXPORT_RECORD_MAX_MS: u64 = 12 * 3_600 * 1_000;
/// Increments that a large catalogue may record ahead of that average.
pub const EXPORT_RECORD_BURST: u64 = 64;
/// A small catalogue is exported whole this often, whether it changed or not. A node re-reads the
/// shards of older exports on its disk just as often.
pub const EXPORT_BASE_AGE_MS: u64 = 24 * 3_600 * 1_000;
/// A larger full export lasts [`EXPORT_BASE_AGE_MS`] for each this many bytes, to spare a slow uplink.
pub const EXPORT_BASE_DAILY_BYTES: u64 = 1 << 20;
/// How often a node re-reads the shards of exports in a remote store, which costs egress.
pub const EXPORT_REMOTE_VERIFY_MS: u64 = 30 * EXPORT_BASE_AGE_MS;
/// Increments may grow to this size, however small the catalogue, before it is exported whole.
pub const EXPORT_INCREMENT_BYTES_MIN: u64 = 256 << 10;
/// Base timeout for writing an export.
pub const EXPORT_MAKE_MS: u64 = 30 * 60 * 1_000;
/// Extra timeout per pack for a full export, in microseconds. For 80 GB this adds hours.
pub const EXPORT_MAKE_PACK_US: u64 = 300;
/// Deadline of a requested export, which may have to wait for one that is already running.
pub const EXPORT_CALL_MS: u64 = 24 * 3_600 * 1_000;
/// Backoff after a failed full export. Increments are written meanwhile.
pub const EXPORT_BASE_BACKOFF_MS: u64 = 10 * 60 * 1_000;
/// Minimum age before a full export that few nodes accepted is rewritten. The other nodes are
/// probably down or full.
pub const EXPORT_WEAK_AGE_MS: u64 = 3_600 * 1_000;
/// Shards listed in one answer of a node under recovery; each is about a hundred bytes.
pub const LISTED_SHARDS_MAX: usize = 4_096;
/// Most listed shards that a catalogue rebuild holds in memory, over all nodes.
pub const LISTED_BUFFERED_MAX: usize = 1 << 20;
/// Shard headers read in one call from a node under recovery: each is a file to open.
pub const HEADERS_READ_MAX: usize = 256;
/// Shard placements that a catalogue rebuild applies per batch.
pub const PLACED_AT_ONCE_MAX: usize = 256;
/// Attempts per retryable request during a recovery.
pub const RECOVERY_TRIES: u32 = 4;
/// Pause after the first failure; each pause is twice as long as the one before.
pub const RECOVERY_PAUSE_MS: u64 = 2_000;
/// Most export stripes that a catalogue rebuild examines.
pub const EXPORT_STRIPES_MAX: usize = 65_536;
/// A node asked about its state during a recovery answers within this time.
pub const RECOVERY_CALL_MS: u64 = 5_000;
/// Automatic deletion is suspended for this long after a recovery. Packs adopted from their chunk
/// tables wait for the next backup, and an operator who chose the wrong replica can choose again.
pub const RECOVERY_GRACE_MS: u64 = 24 * 3_600 * 1_000;
/// How long shards are kept that the catalogue cannot explain, and packs after a recovery that may
/// have missed backups.
pub const UNEXPLAINED_KEEP_MS: u64 = 30 * 24 * 3_600 * 1_000;
/// How long routine requests to remote stores wait after a start, unless maintenance is asked for.
pub const COMMAND_HEAD_START_MS: u64 = 15_000;
/// How long a stopping node waits for a last export.
pub const EXPORT_FLUSH_MS: u64 = 4_000;
/// How long a starting node refuses shards while silent peers keep it from reading an unknown export.
pub const HISTORY_PEERS_WAIT_MS: u64 = 30_000;
/// Longest pause between two attempts to read an unknown export.
pub const HISTORY_RETRY_MAX_MS: u64 = 3_600 * 1_000;
/// Most catalogues of other histories that one comparison loads.
pub const BRANCHES_MAX: usize = 8;
/// Most bytes of exports that are loaded into memory to compare another history.
pub const BRANCH_BYTES_MAX: u64 = 128 << 20;
/// Most snapshots of another history that a message lists.
pub const BRANCH_SNAPSHOTS_LISTED: usize = 20;
/// A catalogue rebuild sends a keepalive at least this often.
pub const REBUILD_KEEPALIVE_MS: u64 = 60_000;
/// Concurrent Raft proposals per node, of light and of heavy commands each. Further ones queue.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 64;

const _: () = assert!(STRIPE_WIDTH_DEFAULT <= STRIPE_SHARDS_MAX);
const _: () = assert!(STRIPE_SHARDS_MAX <= 255, "shard indexes are one byte and the code has 255 points");
const _: () = assert!(PACK_BYTES_DEFAULT + CHUNK_BYTES_MAX + (1 << 20) <= PACK_BYTES_MAX);
const _: () = assert!((PACK_BYTES_DEFAULT + CHUNK_BYTES_MAX) as u64 <= FETCH_BATCH_BYTES);
const _: () = assert!(2 * FETCH_BATCH_BYTES <= FETCHING_BYTES_MAX, "one is read while another is opened");
const _: () = assert!(PACK_BYTES_MAX <= SHARD_BYTES_MAX, "k = 1 makes a shard as long as its pack");
const _: () = assert!(
    VIEW_AHEAD_BYTES as usize + CHUNK_BYTES_MAX < VIEW_CACHE_BYTES / 2,
    "read-ahead must stay cached until it is read"
);
const _: () = assert!(FRAME_BYTES < MESSAGE_BYTES_MAX);
const _: () = assert!(LINK_DEAD_MS < KEEPALIVE_TIMEOUT_MS, "pings are for processes that hang");
const _: () = assert!(
    LINK_DEAD_MS + CONNECT_MS < RETRY_BUDGET_MIN_MS,
    "a dead link must fail over within the retry budget"
);
const _: () = assert!(PUT_BYTES_PER_MS_SLOW_LINK < PUT_BYTES_PER_MS_FAST_LINK);
const _: () = assert!(
    CLIENT_WINDOWS_BYTES as usize / (CONNECTIONS_MAX - CONNECTIONS_OF_NODES) >= 64 << 10,
    "the initial HTTP/2 window is 64 KiB"
);
const _: () =
    assert!(SUM_PIECE_BYTES < MESSAGE_BYTES_MAX && SUM_PIECE_BYTES.is_multiple_of(SHARD_BLOCK_BYTES));
const _: () = assert!(SNAPSHOT_SEALED_BYTES_MAX + SNAPSHOT_BITMAP_BYTES_MAX < COMMAND_BYTES_MAX);
const _: () = assert!(MEMBER_LIST_BYTES_MAX < COMMAND_BYTES_MAX && COMMAND_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () =
    assert!(SMALL_FILE_BYTES_MAX < WINDOW_SMALL_BYTES_MAX && WINDOW_SMALL_BYTES_MAX < WINDOW_BYTES_MAX);
const _: () =
    assert!(WINDOW_BYTES_MAX / SMALL_FILE_BYTES_MAX <= 512, "larger files are open while being written");
const _: () = assert!(PAGE_BYTES_MAX + SNAPSHOT_SEALED_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () = assert!(PAGE_ROWS_MAX * (AUDIT_RECORD_BYTES_MAX + 32) < MESSAGE_BYTES_MAX);
const _: () = assert!(
    RETENTION_BYTES_MAX + TOPOLOGY_CHANGES_MAX * 11 + AUDIT_SNAPSHOTS_MAX * 32 < AUDIT_RECORD_BYTES_MAX
);
const _: () = assert!(RAFT_SNAPSHOT_PAGE_BYTES + SNAPSHOT_BITMAP_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () = assert!(EXPORT_LARGE_PART_BYTES + ROW_BYTES_MAX + (1 << 20) <= PACK_BYTES_MAX);
const _: () = assert!(EXPORT_PARTS_MAX * STRIPE_SHARDS_MAX * 48 < COMMAND_BYTES_MAX);
const _: () = assert!(EXPORTS_MAX as usize > 3 * EXPORT_INCREMENTS_MAX);
const _: () = assert!(EXPORTS_MAX as usize > 2 * EXPORT_LARGE_INCREMENTS_MAX + EXPORT_INCREMENTS_MAX);
const _: () = assert!(EXPORT_RECORD_MS <= EXPORT_MAKE_MS && 2 * EXPORT_RECORD_MS < RAFT_LOG_KEEP_MS);
const _: () = assert!(LIGHT_COMMAND_CHUNKS_MAX < COMMIT_CHUNKS && COMMIT_CHUNKS <= PACK_CHUNKS_MAX);
const _: () = assert!(SESSION_RENEW_MS * 3 < SESSION_LEASE_MS);
const _: () = assert!(WORKER_PAUSE_MIN_MS < WORKER_PAUSE_MAX_MS);

/// How long a source counts as encrypted if no question records that.
pub const SUSPICION_HOLD_MS: u64 = 3 * 86_400_000;
