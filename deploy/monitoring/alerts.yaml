# Generated from the health codes by FARSHORE_BLESS=1 cargo test --workspace --lib
groups:
  - name: farshore
    rules:
      - alert: FarshoreNoQuorum
        expr: "max by (job) (farshore_health{code=\"NO_QUORUM\"}) > 0 unless on(job) (farshore_health{code=\"NO_QUORUM\"} == 0 and on(job, instance) farshore_raft_leader == 1)"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "NO_QUORUM in the Farshore cluster"
          description: "A majority of the voters is unreachable, so nothing can be committed: no backups, repairs or changes. Stored data is unaffected and can be read with --stale. Start the missing voters. Run: farshore --stale snapshots"
      - alert: FarshoreDataUnreadable
        expr: "max by (job) (farshore_health{code=\"DATA_UNREADABLE\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "DATA_UNREADABLE in the Farshore cluster"
          description: "Some packs have too few good shards on reachable nodes to be read. No data is lost yet if the disks of the unreachable nodes are intact. Bring the missing nodes back before anything else. Run: farshore cluster nodes"
      - alert: FarshoreNoSpare
        expr: "max by (job) (farshore_health{code=\"NO_SPARE\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "NO_SPARE in the Farshore cluster"
          description: "Some packs have no redundancy left. They are readable, but the loss of one more shard would make them unreadable. Bring nodes back, or add nodes so that repair has somewhere to rebuild the missing shards. Run: farshore cluster repair"
      - alert: FarshoreNodeDown
        expr: "max by (job) (farshore_health{code=\"NODE_DOWN\"}) > 0"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "NODE_DOWN in the Farshore cluster"
          description: "A node is unreachable and its grace period is running. Its shards are not rebuilt before the grace period ends, because the node may return with them. The status names a full disk, an unmounted disk and a one-way partition, each with its next step. Run: farshore cluster status"
      - alert: FarshoreNodeLost
        expr: "max by (job) (farshore_health{code=\"NODE_LOST\"}) > 0"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "NODE_LOST in the Farshore cluster"
          description: "A node has been unreachable for longer than its grace period. Its shards are rebuilt on other nodes, and its vote moves to another node. If it returns, the shards that were not rebuilt count again. Start the node, or add a new node in its region. Run: farshore cluster repair"
      - alert: FarshoreUnderTarget
        expr: "max by (job) (farshore_health{code=\"UNDER_TARGET\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "UNDER_TARGET in the Farshore cluster"
          description: "Some packs are degraded: shards are missing, or too many share a node, region or provider. Repair restores full redundancy as far as the remaining nodes allow. Wait for repair. Run: farshore cluster status --wait 10m"
      - alert: FarshoreRegionFatal
        expr: "max by (job) (farshore_health{code=\"REGION_FATAL\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "REGION_FATAL in the Farshore cluster"
          description: "Losing one of the listed regions or providers would make data unreadable, although its repository's policy promises to survive that loss. A default policy promises to survive a provider whenever the nodes allow it. The list can also name a combination, such as `2 regions`, while packs await re-encoding. No data is lost yet. Bring nodes back, or add nodes elsewhere. Run: farshore cluster status"
      - alert: FarshoreExportLate
        expr: "max by (job) (farshore_health{code=\"EXPORT_LATE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "EXPORT_LATE in the Farshore cluster"
          description: "The catalogue has changed but has not been exported for minutes, or full exports keep failing. If every replica were lost now, the changes since the last export would be lost too. Check the leader's log. Run: farshore cluster export"
      - alert: FarshoreClockSkew
        expr: "max by (job) (farshore_health{code=\"CLOCK_SKEW\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "CLOCK_SKEW in the Farshore cluster"
          description: "A node's clock differs from catalogue time by more than a minute. Catalogue time is the time that a majority of the voters' clocks has reached, so a single wrong clock does no harm. Correct the clock before a second one drifts. Run: farshore cluster status"
      - alert: FarshoreNodeLies
        expr: "max by (job) (farshore_health{code=\"NODE_LIES\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_LIES in the Farshore cluster"
          description: "A node sent corrupt repair data: a partial parity that does not match the shards it was computed from. The data was detected and discarded. The most likely cause is faulty memory. Test the machine's memory, and drain the node if in doubt. Run: farshore cluster status"
      - alert: FarshoreRepairFailing
        expr: "max by (job) (farshore_health{code=\"REPAIR_FAILING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "REPAIR_FAILING in the Farshore cluster"
          description: "Repair has work to do, and a rebuild failed within the last two minutes. Failed rebuilds are retried with exponential backoff. Read the last error in the status. Run: farshore cluster repair"
      - alert: FarshoreWritesFrozen
        expr: "max by (job) (farshore_health{code=\"WRITES_FROZEN\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "WRITES_FROZEN in the Farshore cluster"
          description: "A cold migration is running. Clients can restore, but backups are refused until it ends. Wait with `farshore cluster migrate --from REGION --wait 1h`, or end the migration with --cancel. Run: farshore cluster migrate"
      - alert: FarshoreScrubPaused
        expr: "max by (job) (farshore_health{code=\"SCRUB_PAUSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "SCRUB_PAUSED in the Farshore cluster"
          description: "An operator has paused the background scrub, so a corrupt shard is detected only when it is read. Resume the scrub once the reason for the pause has passed. Run: farshore cluster scrub --resume"
      - alert: FarshoreBudgetHeld
        expr: "max by (job) (farshore_health{code=\"BUDGET_HELD\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "BUDGET_HELD in the Farshore cluster"
          description: "Packs are degraded, and repair is throttled by a budget: a rate limit, or a daily limit on bytes or cost. A pack without any redundancy waits only for the rates. Wait, or raise the limit. Run: farshore cluster budget"
      - alert: FarshoreNodeFull
        expr: "max by (job) (farshore_health{code=\"NODE_FULL\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_FULL in the Farshore cluster"
          description: "A node has reached its configured capacity, or its disk is nearly full. Backups use other nodes as long as those can meet the policy. Repair cannot place shards on it. Free space with retention and `farshore prune`, raise `capacity` in node.toml, or add nodes. Run: farshore cluster status"
      - alert: FarshoreNodeSlow
        expr: "count_over_time((max by (job) (farshore_health{code=\"NODE_SLOW\"}) > 0)[1h:1m]) >= 3"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "NODE_SLOW in the Farshore cluster"
          description: "A node's network or disk is far slower than those of the other nodes in its region, or its last uploads took ten times as long as those of other nodes. Backups and restores go around it where they can. This is often the first sign of a failing disk. Check its disk (`smartctl`) and its network connection, and drain it if it stays slow. Run: farshore cluster status"
      - alert: FarshoreNodeFlapping
        expr: "max by (job) (farshore_health{code=\"NODE_FLAPPING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_FLAPPING in the Farshore cluster"
          description: "A node became unreachable and returned at least three times within ten minutes. After each return it must stay reachable for longer before it counts as up. Its shards still count as available. Check the host, its network connection and its log. Run: farshore cluster status"
      - alert: FarshoreRpoMissed
        expr: "max by (job) (farshore_health{code=\"RPO_MISSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "RPO_MISSED in the Farshore cluster"
          description: "An agent's job has made no good backup within its promised interval. Its machine may be off, its agent stopped, or its runs failing. Existing snapshots are unaffected. Check the machine and its agent's log. Run: farshore agent status"
      - alert: FarshoreStoreDown
        expr: "max by (job) (farshore_health{code=\"STORE_DOWN\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "STORE_DOWN in the Farshore cluster"
          description: "A node is running, but its bucket or shard disk does not work. It counts as down, and its shards are rebuilt elsewhere when its grace period ends. Restore access to the storage before the grace period ends. Run: farshore cluster status"
      - alert: FarshoreQuorumAtRisk
        expr: "max by (job) (farshore_health{code=\"QUORUM_AT_RISK\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "QUORUM_AT_RISK in the Farshore cluster"
          description: "A policy requires data to survive the loss of a provider or region, but the quorum would not survive it. After that loss, backups would stop and restores would need --stale. Add a witness at another provider or in another region. Run: farshore cluster nodes"
      - alert: FarshoreJobFailed
        expr: "max by (job) (farshore_health{code=\"JOB_FAILED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "JOB_FAILED in the Farshore cluster"
          description: "The last run of an agent's job made no good backup: the backup or a hook failed, a path was missing, or the source was unexpectedly empty. On the job's machine, `farshore schedule history` shows the cause. Run: farshore agent status"
      - alert: FarshoreHistoryForked
        expr: "max by (job) (farshore_health{code=\"HISTORY_FORKED\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "HISTORY_FORKED in the Farshore cluster"
          description: "A store holds snapshots or other changes that the catalogue lacks, for example because the cluster was recovered without that store. Their data is kept until you choose. List them with `farshore cluster history`, and follow docs/one-machine/trouble.md. Run: farshore cluster history"
      - alert: FarshoreShardsMissing
        expr: "max by (job) (farshore_health{code=\"SHARDS_MISSING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "SHARDS_MISSING in the Farshore cluster"
          description: "A node has found shards missing or corrupt, and is rechecking them. The figures for redundancy still count them, so they are too high. Wait for repair. Run: farshore cluster status --wait 10m"
      - alert: FarshoreListingLate
        expr: "max by (job) (farshore_health{code=\"LISTING_LATE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "LISTING_LATE in the Farshore cluster"
          description: "A store is listed daily, but this one has not been listed for two days. Shards may have vanished from it unnoticed. Run `farshore check`, which lists every store. Run: farshore check"
      - alert: FarshoreClockUnconfirmed
        expr: "max by (job) (farshore_health{code=\"CLOCK_UNCONFIRMED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "CLOCK_UNCONFIRMED in the Farshore cluster"
          description: "The clock jumped by more than a week, or the cluster was off for that long. Locks, the trash and retention do not count that time yet. If the clock is wrong, correct it. Run: farshore cluster clock"
      - alert: FarshoreExportWeak
        expr: "max by (job) (farshore_health{code=\"EXPORT_WEAK\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "EXPORT_WEAK in the Farshore cluster"
          description: "The newest catalogue export would not survive the loss of one provider, region or node, although the cluster allows that. After such a loss, the stores alone might not restore the latest snapshots. Run `farshore cluster export`, which spreads a full export over the nodes that are up. Run: farshore cluster export"
      - alert: FarshoreLockExpiring
        expr: "max by (job) (farshore_health{code=\"LOCK_EXPIRING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "LOCK_EXPIRING in the Farshore cluster"
          description: "A node cannot extend the Object Lock of its shards. The code appears while the locks still have almost their whole period to run. Once they end, anyone with the bucket's keys can delete the shards. The status shows the server's error. Run: farshore cluster status"
      - alert: FarshoreLockTooFew
        expr: "max by (job) (farshore_health{code=\"LOCK_TOO_FEW\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "LOCK_TOO_FEW in the Farshore cluster"
          description: "Some stores use Object Lock, but those that answer hold too few shards of some packs or exports. An attacker who empties the other stores would destroy backups. Bring back any locked store that is down, and wait for repair. Run: farshore cluster status"
      - alert: FarshoreJobIncomplete
        expr: "max by (job) (farshore_health{code=\"JOB_INCOMPLETE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "JOB_INCOMPLETE in the Farshore cluster"
          description: "The last run of a job saved a snapshot, but some paths could not be read, changed while they were read, or were saved before and are now left out. On the job's machine, `farshore status` names the paths. Run: farshore agent status"
      - alert: FarshoreJobStalled
        expr: "max by (job) (farshore_health{code=\"JOB_STALLED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "JOB_STALLED in the Farshore cluster"
          description: "A run has made no progress for an hour. Other jobs do not wait for it. When its job is next due, it is ended and tried again. Look for a hung mount or dump command. Run: farshore status --state JOB_STALLED"
      - alert: FarshoreJobPaused
        expr: "max by (job) (farshore_health{code=\"JOB_PAUSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "JOB_PAUSED in the Farshore cluster"
          description: "A job is paused, so nothing runs it. Its promised interval still applies. Resume the job, or remove it if it is no longer needed. Run: farshore status --state JOB_PAUSED"
      - alert: FarshoreJobNew
        expr: "max by (job) (farshore_health{code=\"JOB_NEW\"}) > 0"
        for: 29h
        labels:
          severity: warning
        annotations:
          summary: "JOB_NEW in the Farshore cluster"
          description: "A job has not saved a snapshot yet, or an invited machine has neither a job nor a backup. No notification is sent for a job before it is overdue. Run the job now, or wait for its first scheduled time. Run: farshore status --state JOB_NEW"
      - alert: FarshoreRestoreTestFailed
        expr: "max by (job) (farshore_health{code=\"DRILL_FAILED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "DRILL_FAILED in the Farshore cluster"
          description: "The last restore drill of a job failed, or could not run. Read the drill's log on the job's machine, and run `farshore check`. Run: farshore status --state DRILL_FAILED"
      - alert: FarshoreSourceEncrypted
        expr: "max by (job) (farshore_health{code=\"SOURCE_ENCRYPTED\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "SOURCE_ENCRYPTED in the Farshore cluster"
          description: "A backup found much of its source replaced by files that look encrypted. The snapshot before it stays until you answer, or the files return. Check the source, and follow docs/one-machine/ransomware.md if the change is not yours. Run: farshore status --state SOURCE_ENCRYPTED"
      - alert: FarshoreTimerSilent
        expr: "max by (job) (farshore_health{code=\"TIMER_SILENT\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "TIMER_SILENT in the Farshore cluster"
          description: "The timer or crontab line of this user's jobs has never called, or not for 15 minutes. Install the timer or the crontab line again. Run: farshore schedule --name JOB"
      - alert: FarshoreNotifyFailed
        expr: "max by (job) (farshore_health{code=\"NOTIFY_FAILED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NOTIFY_FAILED in the Farshore cluster"
          description: "A mail server or webhook has refused a notification, or cannot be reached. It is retried. Correct the target or replace it. Run: farshore status --state NOTIFY_FAILED"
      - alert: FarshoreConfigInvalid
        expr: "max by (job) (farshore_health{code=\"CONFIG_INVALID\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "CONFIG_INVALID in the Farshore cluster"
          description: "A profile, a certificate, a node's configuration or the file or state of the jobs cannot be used. Correct the file. Run: farshore status --state CONFIG_INVALID"
      - alert: FarshoreClusterUnreachable
        expr: "max by (job) (farshore_health{code=\"CLUSTER_UNREACHABLE\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "CLUSTER_UNREACHABLE in the Farshore cluster"
          description: "This machine cannot get the cluster's status, so nothing is known of the stores. Check the network, and that the nodes run or the stores are attached. Run: farshore doctor"
      - alert: FarshoreNodeUnreachable
        expr: "max by (job) (farshore_health{code=\"NODE_UNREACHABLE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_UNREACHABLE in the Farshore cluster"
          description: "The leader cannot call a node that sends it heartbeats, or `farshore doctor` cannot complete a handshake with one. A new node is not admitted meanwhile. Check that the node is running, that no firewall blocks its port, and its certificate. Run: farshore doctor"
      - alert: FarshoreCertificateExpiring
        expr: "max by (job) (farshore_health{code=\"CERTIFICATE_EXPIRING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "CERTIFICATE_EXPIRING in the Farshore cluster"
          description: "The certificate of a node, of a client or of the cluster's CA expires within 120 days. Renew all certificates where the CA key is; see docs/cluster/certificates.md. Run: farshore cluster renew"
      - alert: FarshoreMaintenanceLate
        expr: "max by (job) (farshore_health{code=\"MAINTENANCE_LATE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "MAINTENANCE_LATE in the Farshore cluster"
          description: "A cluster that runs on demand has not finished its maintenance for a week. Run `farshore maintain` with all stores attached. Run: farshore maintain"
      - alert: FarshoreStoresShared
        expr: "max by (job) (farshore_health{code=\"STORES_SHARED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "STORES_SHARED in the Farshore cluster"
          description: "Stores of different providers are on one file system, in one bucket or on one remote. Check that each disk is mounted, or move a store to a disk or bucket of its own. Run: farshore status"
      - alert: FarshoreCertificateExpired
        expr: "max by (job) (farshore_health{code=\"CERTIFICATE_EXPIRED\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "CERTIFICATE_EXPIRED in the Farshore cluster"
          description: "Its holder is refused on every new connection. Open connections go on, so a node may still count as up. Renew it where the CA key is. Run: farshore cluster renew"
      - alert: FarshoreSourceCollapsed
        expr: "max by (job) (farshore_health{code=\"SOURCE_COLLAPSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "SOURCE_COLLAPSED in the Farshore cluster"
          description: "A backup saved less than half as much as the one before it, which stays until you answer, or the files return. Look for deleted files, a missing disk or a dump that ended early. Run: farshore status --state SOURCE_COLLAPSED"
      - alert: FarshoreMachineUnconfirmed
        expr: "max by (job) (farshore_health{code=\"MACHINE_UNCONFIRMED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "MACHINE_UNCONFIRMED in the Farshore cluster"
          description: "The jobs were set up under another host name or on another disk. They go on in a new series, and the earlier snapshots are kept. Say whether it is the same machine or a new one. Run: farshore status --state MACHINE_UNCONFIRMED"
      - alert: FarshoreStoreRefusing
        expr: "max by (job) (farshore_health{code=\"STORE_REFUSING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "STORE_REFUSING in the Farshore cluster"
          description: "A store answers, but has refused a write, a read or a deletion. The finding gives its message, and lasts until the same operation succeeds. Check its quota, its bill and the rights of its key. Run: farshore status"
      - alert: FarshoreKeyExpiring
        expr: "max by (job) (farshore_health{code=\"KEY_EXPIRING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "KEY_EXPIRING in the Farshore cluster"
          description: "The shared access signature of an Azure store on this machine ends within 14 days. Create a new one, and give the store to `farshore setup` again. Run: farshore status --state KEY_EXPIRING"
      - alert: FarshoreBackupForgotten
        expr: "max by (job) (farshore_health{code=\"BACKUP_FORGOTTEN\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "BACKUP_FORGOTTEN in the Farshore cluster"
          description: "The newest good snapshot of a job, or of some paths, is in the trash of a repository in which a client may forget. Retention rules keep that snapshot. The audit log shows who forgot it. Run: farshore cluster audit"
      - alert: FarshoreRoomEnds
        expr: "max by (job, node) ((farshore_node_used_bytes > 0.9 * farshore_node_capacity_bytes or farshore_node_free_bytes < 0.1 * farshore_node_capacity_bytes) and farshore_node_capacity_bytes > 0 and farshore_node_up == 1)"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} of the Farshore cluster is nearly full"
          description: "Less than 10% of the node's capacity is free. Nodes fill up together, and NODE_FULL is raised only once shards are refused. Free space or add nodes before then. Run: farshore cluster plan"
      - alert: FarshoreDrillFailed
        expr: "min by (repository, job, exported_job) (farshore_drill_passed) == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A restore drill failed: job {{ or $labels.exported_job $labels.job }}"
          description: "An agent could not restore all of a backup. The backup may be damaged, or nodes were unreachable. The agent's log names each path. The drill is not repeated before its next scheduled time. Once farshore drill succeeds by hand, farshore agent forget JOB clears this alert; the job registers again at its next run. Run: farshore agent status"
      - alert: FarshoreNoLeader
        expr: "max by (job) (max_over_time(farshore_raft_leader[1d])) unless on(job) farshore_raft_leader == 1 or on() absent(farshore_raft_leader)"
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The Farshore cluster has no leader"
          description: "No scraped node is the leader. Either the cluster has lost its quorum, or Prometheus cannot reach the leader. Run: farshore cluster status"
      - alert: FarshoreCertificateEnds
        expr: "min by (instance) (farshore_certificate_days) < 30"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The certificate of a Farshore node expires soon"
          description: "Once it expires, the other nodes refuse this node's connections. Check it on the node's machine. Run: farshore doctor --config /etc/farshore/node.toml"
