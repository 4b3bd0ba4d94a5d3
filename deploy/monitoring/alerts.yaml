# An alert for each health code. Written by a test: FARSHORE_WRITE_ALERTS=1 cargo test alerts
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
          description: "No majority of the voters answers, so nothing can be committed: no backup, no repair, no change. What is stored stays as it is and can be read with --stale. Start the missing voters; only if they are lost for good, see the section Disaster of docs/operations.md. Type: farshore --stale snapshots"
      - alert: FarshoreDataUnreadable
        expr: "max by (job) (farshore_health{code=\"DATA_UNREADABLE\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "DATA_UNREADABLE in the Farshore cluster"
          description: "Some packs have fewer shards on nodes that answer than are needed to read them. Nothing is lost yet if the disks of the silent nodes are whole: bring those nodes back before anything else. If no node is missing, the next backup sends again what its machine still has. Type: farshore cluster nodes"
      - alert: FarshoreNoSpare
        expr: "max by (job) (farshore_health{code=\"NO_SPARE\"}) > 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "NO_SPARE in the Farshore cluster"
          description: "Some packs are readable and cannot lose one shard more. Bring nodes back, or add nodes so that repair has somewhere to put what is missing. Type: farshore cluster repair"
      - alert: FarshoreNodeDown
        expr: "max by (job) (farshore_health{code=\"NODE_DOWN\"}) > 0"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "NODE_DOWN in the Farshore cluster"
          description: "A node is silent and its grace is running. Its shards count as there, and nothing is moved before the grace ends, because a node that comes back brings them all along. Type: farshore cluster status"
      - alert: FarshoreNodeLost
        expr: "max by (job) (farshore_health{code=\"NODE_LOST\"}) > 0"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "NODE_LOST in the Farshore cluster"
          description: "A node was silent for longer than its grace. Its shards are made anew on others, and its vote goes to another. If it comes back, what did not have to be made anew counts again. Type: farshore cluster repair"
      - alert: FarshoreUnderTarget
        expr: "max by (job) (farshore_health{code=\"UNDER_TARGET\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "UNDER_TARGET in the Farshore cluster"
          description: "Some packs have fewer shards than they should, or these lie too close together. They are readable; repair makes them good as far as there are nodes for it. Type: farshore cluster status --wait 10m"
      - alert: FarshoreRegionFatal
        expr: "max by (job) (farshore_health{code=\"REGION_FATAL\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "REGION_FATAL in the Farshore cluster"
          description: "The loss of one of the named regions or providers would make data unreadable that is to survive it by its repository's policy. Nothing has happened yet; bring nodes back, or add nodes elsewhere. Type: farshore cluster status"
      - alert: FarshoreExportLate
        expr: "max by (job) (farshore_health{code=\"EXPORT_LATE\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "EXPORT_LATE in the Farshore cluster"
          description: "The catalogue has changed and no export of it has become durable for minutes. It matters only if every replica is lost: then what was committed since is lost as well. Type: farshore cluster export"
      - alert: FarshoreClockSkew
        expr: "max by (job) (farshore_health{code=\"CLOCK_SKEW\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "CLOCK_SKEW in the Farshore cluster"
          description: "The clock of a node is more than a minute off catalogue time, which is what the clocks of a majority of the voters have reached. Nothing rests on a single clock; set it right before there are two. Type: farshore cluster status"
      - alert: FarshoreNodeLies
        expr: "max by (job) (farshore_health{code=\"NODE_LIES\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_LIES in the Farshore cluster"
          description: "A node added up the shards of its region for a rebuild, and what it sent was not their sum. It was noticed and not used. Bad memory is the likeliest reason: test the machine, and drain the node if in doubt. It is told until that node is retired or another one leads. Type: farshore cluster status"
      - alert: FarshoreRepairFailing
        expr: "max by (job) (farshore_health{code=\"REPAIR_FAILING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "REPAIR_FAILING in the Farshore cluster"
          description: "Repair has work to do, and has failed at some of it within the last two minutes. Each try is repeated, later and later; the last error says why, and the log of the node that leads has all of them. Type: farshore cluster repair"
      - alert: FarshoreWritesFrozen
        expr: "max by (job) (farshore_health{code=\"WRITES_FROZEN\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "WRITES_FROZEN in the Farshore cluster"
          description: "A cold migration is under way: clients can restore and cannot back up until it has ended or was cancelled. Type: farshore cluster migrate"
      - alert: FarshoreScrubPaused
        expr: "max by (job) (farshore_health{code=\"SCRUB_PAUSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "SCRUB_PAUSED in the Farshore cluster"
          description: "An operator has paused the scrub: no node reads its shards by itself, so that rot is found only by whoever needs the shard. Type: farshore cluster scrub --resume"
      - alert: FarshoreBudgetHeld
        expr: "max by (job) (farshore_health{code=\"BUDGET_HELD\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "BUDGET_HELD in the Farshore cluster"
          description: "Packs are not at full strength and repair waits because a budget is used up: a rate for the moment, bytes or money for the day. Type: farshore cluster budget"
      - alert: FarshoreNodeFull
        expr: "max by (job) (farshore_health{code=\"NODE_FULL\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_FULL in the Farshore cluster"
          description: "A node has no room for more shards, by its configuration or on its disk. Backups use other nodes as long as those can meet the policy; repair cannot put anything there. Type: farshore cluster status"
      - alert: FarshoreNodeSlow
        expr: "count_over_time((max by (job) (farshore_health{code=\"NODE_SLOW\"}) > 0)[1h:1m]) >= 3"
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "NODE_SLOW in the Farshore cluster"
          description: "A node answers and is ten times as slow as others of its region, or takes more than a second, by its line or by its disk. It is read from last, by clients and by repair, and gets new shards only where no others can take them. A disk about to die often begins so. Type: farshore cluster status"
      - alert: FarshoreNodeFlapping
        expr: "max by (job) (farshore_health{code=\"NODE_FLAPPING\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "NODE_FLAPPING in the Farshore cluster"
          description: "A node fell silent and came back three times or more within ten minutes. Each time it has to be heard for longer before it counts as up again; its shards count as there meanwhile. Look at its machine and its line. Type: farshore cluster status"
      - alert: FarshoreRpoMissed
        expr: "max by (job) (farshore_health{code=\"RPO_MISSED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "RPO_MISSED in the Farshore cluster"
          description: "A job of an agent was promised to make a good backup within a certain time, and none has come. Its machine may be off, its agent stopped, or its runs fail; the code of the last run says which. What is backed up already is safe. Type: farshore agent status"
      - alert: FarshoreStoreDown
        expr: "max by (job) (farshore_health{code=\"STORE_DOWN\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "STORE_DOWN in the Farshore cluster"
          description: "A node runs, but its bucket or shard disk does not work. It counts as down, and its shards are rebuilt elsewhere when its grace ends. It comes back by itself as soon as the storage does. Type: farshore cluster explain NODE"
      - alert: FarshoreQuorumAtRisk
        expr: "max by (job) (farshore_health{code=\"QUORUM_AT_RISK\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "QUORUM_AT_RISK in the Farshore cluster"
          description: "The data is to survive the loss of a provider or region that a majority of the voters would not. After that loss, backups stop and restores need --stale. A witness in a further place gives the missing vote. Type: farshore cluster nodes"
      - alert: FarshoreJobFailed
        expr: "max by (job) (farshore_health{code=\"JOB_FAILED\"}) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "JOB_FAILED in the Farshore cluster"
          description: "The last run of an agent's job made no good backup: it or a hook failed, a path was missing, or the source was suddenly empty. The agent's log says which. The next good run clears it. Type: farshore agent status"
      - alert: FarshoreRoomEnds
        expr: "max by (job, node) ((farshore_node_used_bytes > 0.9 * farshore_node_capacity_bytes or farshore_node_free_bytes < 0.1 * farshore_node_capacity_bytes) and farshore_node_capacity_bytes > 0 and farshore_node_up == 1)"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} of the Farshore cluster is nearly full"
          description: "Less than a tenth of its room is left. Nodes fill up together, and NODE_FULL comes only when shards are refused: free room or add nodes before. Type: farshore cluster plan"
      - alert: FarshoreDrillFailed
        expr: "min by (repository, job, exported_job) (farshore_drill_passed) == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A restore drill failed: job {{ or $labels.exported_job $labels.job }}"
          description: "What an agent tried to restore did not all come back: the newest backup may be of no use, or nodes were away. Its log names each path. The agent tries again at the drill's next time only: once farshore drill succeeds by hand, farshore agent forget JOB ends this, and the job is known again from its next run on. Type: farshore agent status"
      - alert: FarshoreNoLeader
        expr: "max by (job) (max_over_time(farshore_raft_leader[1d])) unless on(job) farshore_raft_leader == 1 or on() absent(farshore_raft_leader)"
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Nobody leads the Farshore cluster"
          description: "No node that leads is being scraped: either the cluster has lost its majority, or Prometheus does not reach it. Type: farshore cluster status"
      - alert: FarshoreCertificateEnds
        expr: "min by (instance) (farshore_certificate_days) < 30"
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The certificate of a Farshore node ends soon"
          description: "Then no other node listens to it. Type on its machine: farshore doctor --config /etc/farshore/node.toml"
