/**
 * The TypeScript types of the config of Concord's core, which is everything but the plugins. `npm run schema` generates
 * this file from schema.ts, so make changes there.
 *
 * Each section of the config has two interfaces. The one whose name ends in "Options", such as `RaftOptions`, describes
 * what a user may write, so most of its fields are optional. The one whose name ends in "Config", such as `RaftConfig`,
 * describes what the node runs with, after defaults have been filled in and paths made absolute. `CoreOptions` and
 * `CoreConfig` describe the top level.
 */

export interface CoreOptions {
  readonly node?: NodeOptions | undefined
  /**
   * Where the node keeps its data. Give an object with `dir` for a directory, or with `postgres` for PostgreSQL. With the string `'memory'`, the data is kept only in memory, so the node is empty after every start. (not undefined or empty)
   */
  readonly storage?: 'memory' | StorageOptions
  /**
   * Lets several processes on one machine open the same data directory. One process runs the node, and the others connect to it as clients. When the process with the node ends, one of the others takes over. (default false)
   */
  readonly shared?: boolean | undefined
  /**
   * Makes `open()` run the node on a worker thread, so that a busy event loop in your application does not delay the node. `concord start` ignores this option. (default false)
   */
  readonly thread?: boolean | undefined
  /**
   * Makes this node part of a cluster. Without this section, the node runs alone and opens no port for other nodes. There are two ways to create a new cluster: list its first nodes in `members`, or set `expect` to their number and let them find each other through `discovery`. Once the cluster exists, these options are only hints for finding the other members. (not undefined or empty)
   */
  readonly cluster?: ClusterOptions | false
  readonly reads?: ReadsOptions | undefined
  /**
   * How long a call may take if it does not pass its own `timeoutMs`. After this time the call rejects, so it never hangs. (default 5000; 1 to 2 147 483 647; milliseconds)
   */
  readonly timeoutMs?: number | undefined
  readonly limits?: LimitsOptions | undefined
  readonly requests?: RequestsOptions | undefined
  readonly raft?: RaftOptions | undefined
  readonly snapshot?: SnapshotOptions | undefined
  readonly log?: LogOptions | undefined
  /**
   * How long `close()` waits for unfinished work in total. It first waits for your running jobs, such as a function under a lock or a handler of `subscribe`, and then for the store calls that are still in progress. (default 10000; 0 to 2 147 483 647; milliseconds)
   */
  readonly shutdownMs?: number | undefined
  /**
   * How long a plugin may take for one step of starting or stopping. The limit applies separately to each plugin, and to each of the steps `setup`, `ready`, `drain` and `close`. (default 10000; 1 to 2 147 483 647; milliseconds)
   */
  readonly pluginTimeoutMs?: number | undefined
}
/**
 * The name and the location of this node.
 */
export interface NodeOptions {
  /**
   * The name of this node, which must be unique in its cluster. A data directory can be opened only under the name with which it was created. In a cluster of several nodes, you normally have to name each node. In two setups, a node names itself. With the plugin `autopilot` and no `cluster.members`, it takes the host name at its first start, and saves that name in its data directory. With `storage.postgres`, it combines the host name and the process id. (default "n1"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly id?: string | undefined
  /**
   * Names the place where this node runs, such as an availability zone or a machine. Give the same zone to nodes that are likely to fail together. The plugin `autopilot` spreads the voting members of the cluster over the zones. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly zone?: string | undefined
}
export interface StorageOptions {
  /**
   * The directory in which the node keeps its data (the log of writes and the snapshots). Only one process can use the directory at a time, unless you set `shared`. In production (`NODE_ENV=production`), you must set it. (default "./data"; not undefined or empty)
   */
  readonly dir?: string
  /**
   * When writes are flushed to the disk. With `always`, a write is flushed before its promise resolves. With `interval`, writes are flushed at least every `intervalMs`. With `never`, flushing is left to the operating system. In all three modes, acknowledged writes survive a crash of the process. Only `always` also protects them against a power failure. (default "always")
   */
  readonly fsync?: 'always' | 'interval' | 'never' | undefined
  /**
   * The longest time between two flushes to the disk. It applies only if `storage.fsync` is `interval`. (default 100; 1 to 60 000; milliseconds)
   */
  readonly intervalMs?: number | undefined
  /**
   * The size of each file of the log in which the node records writes. The node creates the next file in advance, so that the disk space is allocated before it is needed. (default 67108864; 1 048 576 to 1 073 741 824; bytes)
   */
  readonly segmentBytes?: number | undefined
  /**
   * Keeps the data (the log of writes and the snapshots) in PostgreSQL instead of a directory. This needs the package `pg`, and cannot be combined with `storage.dir`, `cluster` or `shared`. See docs/postgres.md. (not undefined or empty)
   */
  readonly postgres?: PostgresOptions | false
}
/**
 * Keeps the data (the log of writes and the snapshots) in PostgreSQL instead of a directory. This needs the package `pg`, and cannot be combined with `storage.dir`, `cluster` or `shared`. See docs/postgres.md. (not undefined or empty)
 */
export interface PostgresOptions {
  /**
   * The URL of the primary PostgreSQL server, or of a connection pooler in front of it, such as `postgres://user:password@host:5432/database`. If you set it, Concord keeps its data (the log of writes and the snapshots) in that database instead of in `storage.dir`. (not undefined or empty)
   */
  readonly url: string
  /**
   * The password for PostgreSQL. It overrides a password in `url`. If your config is code, you can also give a function that returns the password. The function may be async, and is called for each new connection. (not undefined or empty)
   */
  readonly password?: string
  /**
   * A file that contains the password for PostgreSQL. Concord reads the file again for each new connection, and ignores line breaks at its end. You cannot set both this option and `password`. (not undefined or empty)
   */
  readonly passwordFile?: string
  /**
   * The PostgreSQL schema in which Concord keeps its tables. The schema is created if it does not exist. Its name can have at most 63 bytes. (default "concord"; not undefined or empty)
   */
  readonly schema?: string
  /**
   * The name of this store in the database. Several stores can use the same tables, and stores with different names do not see each other's data. (default "default"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores; not undefined or empty)
   */
  readonly name?: string
  /**
   * Whether the connection to PostgreSQL uses TLS. `true` turns TLS on and verifies the certificate of the server. An object with TLS options does the same, and `false` turns TLS off. If you leave this option out, the parameter `sslmode` in `url` decides. (not undefined or empty)
   */
  readonly tls?: boolean | PostgresTlsOptions
  /**
   * How often an idle process polls PostgreSQL for the writes of other processes. This matters behind a connection pooler in transaction mode, which does not pass on the notifications (`NOTIFY`) that announce writes. There, watches and `eventual` reads can lag by up to `pollMs`. A process that does receive notifications polls less often, with pauses of up to twice `pollMs`. (default 250; 10 to 10 000; milliseconds)
   */
  readonly pollMs?: number | undefined
  /**
   * How long Concord waits for PostgreSQL to respond on a connection. After this time it drops the connection and opens a new one. (default 10000; 100 to 600 000; milliseconds)
   */
  readonly timeoutMs?: number | undefined
  /**
   * What a process does when it finds that PostgreSQL has lost writes which the process has already applied. This can happen after a failover to an asynchronous replica. With `reload`, the process loads the data that the database has now, and continues to serve. With `stop`, it stops with the error `DIVERGED`. (default "reload")
   */
  readonly onLostHistory?: 'reload' | 'stop' | undefined
}
export interface PostgresTlsOptions {
  /**
   * A PEM file with the certificate authorities that may sign the certificate of the PostgreSQL server. By default, Concord trusts the same authorities as Node.js. (not undefined or empty)
   */
  readonly ca?: string
  /**
   * A PEM file with the client certificate that Concord presents to PostgreSQL. Set `key` as well. (not undefined or empty)
   */
  readonly cert?: string
  /**
   * A PEM file with the private key for the client certificate in `cert`. (not undefined or empty)
   */
  readonly key?: string
  /**
   * The host name for which the certificate of the PostgreSQL server must be valid. The default is the host in `storage.postgres.url`.
   */
  readonly servername?: string | undefined
  /**
   * Whether Concord verifies the certificate of the PostgreSQL server. With `false`, any certificate is accepted. The connection is then still encrypted, but Concord cannot tell whether it is talking to the right server. (default true)
   */
  readonly verify?: boolean | undefined
}
/**
 * Makes this node part of a cluster. Without this section, the node runs alone and opens no port for other nodes. There are two ways to create a new cluster: list its first nodes in `members`, or set `expect` to their number and let them find each other through `discovery`. Once the cluster exists, these options are only hints for finding the other members. (not undefined or empty)
 */
export interface ClusterOptions {
  /**
   * The name of the cluster. It must be the same on all members. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name: string
  /**
   * Lists all the nodes that create the cluster together. The object maps the `node.id` of each node to the address at which the other members reach that node. As an environment variable, it looks like this: `CONCORD_CLUSTER_MEMBERS=n1=10.0.0.1:4100,n2=10.0.0.2:4100`. (not undefined or empty)
   */
  readonly members?: FoundersOptions | false
  /**
   * The number of nodes that create a new cluster together. Use it instead of `members` if the nodes find each other by DNS or multicast (`discovery`). With `expect: 3`, the cluster is created when three new nodes have found each other. With the plugin `autopilot`, the default is 3. At first, start fewer than twice this number of nodes. Six new nodes with `expect: 3` could form two separate clusters, so they refuse to create any. If you use `autopilot` with `discovery.dns`, you can start more nodes at once. (1 to 15)
   */
  readonly expect?: number | undefined
  /**
   * How nodes find each other.
   */
  readonly discovery?: DiscoveryOptions | false | undefined
  /**
   * How many members of the cluster should have a vote. While there are fewer voters, the leader gives a vote to nodes that join. Any further nodes remain learners, which have a copy of the data but do not vote. The default is the number of nodes in `members`, or the value of `expect`. (1 to 15)
   */
  readonly voters?: number | undefined
  /**
   * How long a member must be silent before a node at another address may take its place. This matters when a node loses its data and rejoins under its old `node.id`. The wait protects a running member from a second node that was given the same id by mistake. A node that rejoins at its old address does not have to wait. With the plugin `autopilot`, the default is 1000. (default 60000; 1 000 to 86 400 000; milliseconds)
   */
  readonly replaceAfterMs?: number | undefined
  /**
   * A secret of at least 16 characters that all members share. They use it to authenticate each other and to encrypt their connections. You can also give a list of up to four secrets, such as the old and the new one during a rotation. Two nodes can connect if they have at least one secret in common. In the environment variable `CONCORD_CLUSTER_SECRET`, write the list as a JSON array. (at least 16 characters; not undefined or empty)
   *
   * @minItems 1
   * @maxItems 4
   */
  readonly secret?: string | string[]
  /**
   * Protects the connections between the members with mutual TLS, as an alternative to `cluster.secret`. All three options name PEM files, which the node reads again when they change. (not undefined or empty)
   */
  readonly tls?: PeerTlsOptions | false
  /**
   * The address on which this node listens for the other members. The default follows the address of this node in `cluster.advertise` or `cluster.members`. If that address is remote and you set `cluster.secret` or `cluster.tls`, the node listens at its port on all interfaces. If `cluster.members` has a loopback address, such as `127.0.0.1:4102`, the node listens there. With `autopilot` and a secret or TLS, it listens on all interfaces, at port 4100 or the port in `cluster.discovery.dns`. (default "127.0.0.1:4100"; host:port, an IPv6 host in brackets)
   */
  readonly listen?: string | undefined
  /**
   * The address at which the other members reach this node. With `cluster.members`, the default is the address listed there for this node. Without `cluster.members`, the default is `cluster.listen`. That does not work for a node that listens on all interfaces, because others cannot connect to `0.0.0.0`. With the plugin `autopilot`, such a node advertises its machine's IP address. If the machine has several, the node picks the one to which a name in `cluster.discovery.dns` resolves. (host:port, an IPv6 host in brackets)
   */
  readonly advertise?: string | undefined
  /**
   * Allows the node to listen for other members on an address other than loopback even though neither `secret` nor `tls` is set. The connections between the members are then neither authenticated nor encrypted. (default false)
   */
  readonly insecure?: boolean | undefined
}
/**
 * Lists all the nodes that create the cluster together. The object maps the `node.id` of each node to the address at which the other members reach that node. As an environment variable, it looks like this: `CONCORD_CLUSTER_MEMBERS=n1=10.0.0.1:4100,n2=10.0.0.2:4100`. (at least 1; not undefined or empty)
 */
export interface FoundersOptions {
  readonly [k: string]: string
}
/**
 * How nodes find each other.
 */
export interface DiscoveryOptions {
  /**
   * The DNS names that this node looks up to find other nodes. Each name must be fully qualified. A name such as `_peers._tcp.concord.default.svc.cluster.local` is looked up as SRV records. A name with a port, such as `concord.example.org:4100`, is looked up as IP addresses.
   */
  readonly dns?: string[] | undefined
  /**
   * Finds other nodes on the local network by multicast. The node announces itself to the group 239.255.41.0 on UDP port 4100, and listens for the announcements of other nodes. (default false)
   */
  readonly multicast?: boolean | undefined
}
/**
 * Protects the connections between the members with mutual TLS, as an alternative to `cluster.secret`. All three options name PEM files, which the node reads again when they change. (not undefined or empty)
 */
export interface PeerTlsOptions {
  /**
   * A PEM file with the certificate of the authority that signed the certificates of all members. (not undefined or empty)
   */
  readonly ca: string
  /**
   * A PEM file with the certificate that this node presents to the other members. (not undefined or empty)
   */
  readonly cert: string
  /**
   * A PEM file with the private key of this node. (not undefined or empty)
   */
  readonly key: string
}
/**
 * The defaults for reads. Each call can override them.
 */
export interface ReadsOptions {
  /**
   * The consistency of a read that does not pass its own `consistency`. With `leader` and `strong`, reads are linearizable: they see every write that was acknowledged before the read began. `leader` relies on the clocks of the machines running at nearly the same speed, and `strong` does not rely on clocks at all. With `eventual`, the node answers from its own copy of the data, which may be out of date. (default "leader")
   */
  readonly consistency?: 'leader' | 'strong' | 'eventual' | undefined
}
/**
 * Limits on sizes, counts and memory. Concord refuses calls that would exceed them.
 */
export interface LimitsOptions {
  /**
   * The largest value that can be stored. The size is measured after the value has been encoded, and before any compression. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly valueBytes?: number | undefined
  /**
   * The maximum number of items in one call of `putMany`, `getMany`, `deleteMany` or `touchMany`. It is also the maximum number of operations in one transaction. (default 500; 1 to 10 000)
   */
  readonly batch?: number | undefined
  /**
   * The node combines concurrent writes into batches, and replicates each batch as one entry of its log. This option limits the size of a batch. A single write that is larger is still accepted, and gets an entry of its own. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly entryBytes?: number | undefined
  /**
   * An `entries()` iterator sees the data as it was when the iterator started, so the node keeps the old values of keys that change meanwhile. This option limits the memory for those old values. Above the limit, the oldest iterator fails with `SNAPSHOT_TOO_OLD`. The error has a key in `details.cursor`, and you can start a new iterator after that key. Open transaction functions may keep the same amount of old values again. With less than 2 GiB of memory, the default is 1/32 of the memory. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly iteratorBytes?: number | undefined
  /**
   * The maximum total size of the writes that are queued for the node's log. When this queue is full, new writes are refused with `OVERLOADED`. A plugin may have to process a write before it enters this queue. Those writes wait in a separate queue, which has the same size limit. In a cluster, it also limits the committed writes that a member has not applied yet. With less than 2 GiB of memory, the default is 1/32 of the memory. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly queueBytes?: number | undefined
  /**
   * How much memory all running reads may use together. Reads need memory for unsent answers, for listing keys, for sorting query results, and for delivering changes to watches. When the memory is used up, further reads wait, and fail with `OVERLOADED` if their deadline passes first. The default is 1/16 of the JavaScript heap limit. It is lower if the stored data leaves too little memory free. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly readBytes?: number | undefined
  /**
   * The memory quota, which is how much memory keys, values and indexes may use. When the quota is reached, writes that add data are refused with `MEMORY_FULL`. In a cluster, the smallest quota of any member applies. On PostgreSQL, the quota of a process that starts beside clearly larger ones limits only its own writes. A node also lowers its quota if its disk volume is too small for that much data. By default, the quota is as large as half of the memory of the container or machine allows, which leaves the other half to your application. `concord start` counts on all of the memory. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly memoryBytes?: number | undefined
  /**
   * How many clients may be connected to the node at once. Clients on the local socket of the node and clients that use `connect()` with an HTTP URL are counted together. (default 256; 1 to 65 535)
   */
  readonly connections?: number | undefined
}
/**
 * A write that has a `requestId` is applied only once, even if you retry it. These options say how many ids the store remembers, and for how long.
 */
export interface RequestsOptions {
  /**
   * How long the store remembers the `requestId` of a write. If you retry the write with the same id within this time, it is applied only once. (default 600000; 1 000 to 86 400 000; milliseconds)
   */
  readonly keepMs?: number | undefined
  /**
   * The maximum number of `requestId`s that the store remembers. When this number is reached, writes with a new id are refused with `REQUEST_TABLE_FULL`. The store never forgets an id early to make room. (default 100000; 1 to 1 000 000)
   */
  readonly max?: number | undefined
}
/**
 * The timers of Raft, the protocol with which the members elect a leader and replicate writes. Leave them alone unless your network is slow.
 */
export interface RaftOptions {
  /**
   * How long a node waits without hearing from a leader before it starts an election. The actual wait is a random time between this value and twice this value. The value must exceed `raft.leaseMs` by at least 15 ms. (default 1000; 50 to 60 000; milliseconds)
   */
  readonly electionTimeoutMs?: number | undefined
  /**
   * How often the leader sends a heartbeat to the other members. While the cluster is idle, the leader may wait longer between heartbeats, up to 250 ms. Heartbeats also renew the leader's lease (`raft.leaseMs`), during which it can answer reads without asking the other members. (default 50; 5 to 10 000; milliseconds)
   */
  readonly heartbeatMs?: number | undefined
  /**
   * The length of the leader's lease. During the lease, the leader answers reads with `consistency: 'leader'` without asking the other members. Each heartbeat that a majority confirms starts a new lease, counted from when the heartbeat was sent. The value must be at least twice `raft.heartbeatMs`. (default 150; 10 to 30 000; milliseconds)
   */
  readonly leaseMs?: number | undefined
}
/**
 * A node records every write in a log. From time to time it saves all its data as a snapshot, and deletes the older part of the log. These options say when that happens, and how much of the log is kept.
 */
export interface SnapshotOptions {
  /**
   * The node takes a new snapshot of its data when its log of writes has grown by this many bytes. If you do not set this option, a large store lets its log grow further, as far as memory and disk space allow. To keep restarts fast, it takes one earlier if the log would take longer to replay than a snapshot would take to load. For a member of a cluster with `storage: "memory"`, the default is at most 1/32 of the memory. (default 67108864; 1 048 576 to 17 179 869 184; bytes)
   */
  readonly logBytes?: number | undefined
  /**
   * How many bytes of its log of writes a node keeps after it has taken a snapshot of its data. Older writes are deleted from the log. A member that is slightly behind can catch up from the kept writes, and does not need the whole snapshot. If loading the snapshot would be faster than replaying that many writes, a node with a data directory keeps fewer. The value must not exceed `snapshot.logBytes`. (default 16777216; 0 to 17 179 869 184; bytes)
   */
  readonly keepBytes?: number | undefined
}
/**
 * The messages that the node logs for its operator.
 */
export interface LogOptions {
  /**
   * The lowest level of messages that are logged. For `concord start` and `concord dev`, the default is `info`. (default "warn")
   */
  readonly level?: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent' | undefined
  /**
   * The format of log messages. `json` writes each message as one line of JSON, and `text` writes lines for people to read. `auto` uses `text` on a terminal, and `json` elsewhere. (default "auto")
   */
  readonly format?: 'auto' | 'json' | 'text' | undefined
}

export interface CoreConfig {
  readonly node: NodeConfig
  /**
   * Where the node keeps its data. Give an object with `dir` for a directory, or with `postgres` for PostgreSQL. With the string `'memory'`, the data is kept only in memory, so the node is empty after every start. (not undefined or empty)
   */
  readonly storage: 'memory' | StorageConfig
  /**
   * Lets several processes on one machine open the same data directory. One process runs the node, and the others connect to it as clients. When the process with the node ends, one of the others takes over. (default false)
   */
  readonly shared: boolean
  /**
   * Makes `open()` run the node on a worker thread, so that a busy event loop in your application does not delay the node. `concord start` ignores this option. (default false)
   */
  readonly thread: boolean
  readonly cluster?: ClusterConfig
  readonly reads: ReadsConfig
  /**
   * How long a call may take if it does not pass its own `timeoutMs`. After this time the call rejects, so it never hangs. (default 5000; 1 to 2 147 483 647; milliseconds)
   */
  readonly timeoutMs: number
  readonly limits: LimitsConfig
  readonly requests: RequestsConfig
  readonly raft: RaftConfig
  readonly snapshot: SnapshotConfig
  readonly log: LogConfig
  /**
   * How long `close()` waits for unfinished work in total. It first waits for your running jobs, such as a function under a lock or a handler of `subscribe`, and then for the store calls that are still in progress. (default 10000; 0 to 2 147 483 647; milliseconds)
   */
  readonly shutdownMs: number
  /**
   * How long a plugin may take for one step of starting or stopping. The limit applies separately to each plugin, and to each of the steps `setup`, `ready`, `drain` and `close`. (default 10000; 1 to 2 147 483 647; milliseconds)
   */
  readonly pluginTimeoutMs: number
}
/**
 * The name and the location of this node.
 */
export interface NodeConfig {
  /**
   * The name of this node, which must be unique in its cluster. A data directory can be opened only under the name with which it was created. In a cluster of several nodes, you normally have to name each node. In two setups, a node names itself. With the plugin `autopilot` and no `cluster.members`, it takes the host name at its first start, and saves that name in its data directory. With `storage.postgres`, it combines the host name and the process id. (default "n1"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly id: string
  /**
   * Names the place where this node runs, such as an availability zone or a machine. Give the same zone to nodes that are likely to fail together. The plugin `autopilot` spreads the voting members of the cluster over the zones. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly zone?: string | undefined
}
export interface StorageConfig {
  /**
   * The directory in which the node keeps its data (the log of writes and the snapshots). Only one process can use the directory at a time, unless you set `shared`. In production (`NODE_ENV=production`), you must set it. (default "./data"; not undefined or empty)
   */
  readonly dir: string
  /**
   * When writes are flushed to the disk. With `always`, a write is flushed before its promise resolves. With `interval`, writes are flushed at least every `intervalMs`. With `never`, flushing is left to the operating system. In all three modes, acknowledged writes survive a crash of the process. Only `always` also protects them against a power failure. (default "always")
   */
  readonly fsync: 'always' | 'interval' | 'never'
  /**
   * The longest time between two flushes to the disk. It applies only if `storage.fsync` is `interval`. (default 100; 1 to 60 000; milliseconds)
   */
  readonly intervalMs: number
  /**
   * The size of each file of the log in which the node records writes. The node creates the next file in advance, so that the disk space is allocated before it is needed. (default 67108864; 1 048 576 to 1 073 741 824; bytes)
   */
  readonly segmentBytes: number
  readonly postgres?: PostgresConfig
}
/**
 * Keeps the data (the log of writes and the snapshots) in PostgreSQL instead of a directory. This needs the package `pg`, and cannot be combined with `storage.dir`, `cluster` or `shared`. See docs/postgres.md. (not undefined or empty)
 */
export interface PostgresConfig {
  /**
   * The URL of the primary PostgreSQL server, or of a connection pooler in front of it, such as `postgres://user:password@host:5432/database`. If you set it, Concord keeps its data (the log of writes and the snapshots) in that database instead of in `storage.dir`. (not undefined or empty)
   */
  readonly url: string
  /**
   * The password for PostgreSQL. It overrides a password in `url`. If your config is code, you can also give a function that returns the password. The function may be async, and is called for each new connection. (not undefined or empty)
   */
  readonly password?: string
  /**
   * A file that contains the password for PostgreSQL. Concord reads the file again for each new connection, and ignores line breaks at its end. You cannot set both this option and `password`. (not undefined or empty)
   */
  readonly passwordFile?: string
  /**
   * The PostgreSQL schema in which Concord keeps its tables. The schema is created if it does not exist. Its name can have at most 63 bytes. (default "concord"; not undefined or empty)
   */
  readonly schema: string
  /**
   * The name of this store in the database. Several stores can use the same tables, and stores with different names do not see each other's data. (default "default"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores; not undefined or empty)
   */
  readonly name: string
  /**
   * Whether the connection to PostgreSQL uses TLS. `true` turns TLS on and verifies the certificate of the server. An object with TLS options does the same, and `false` turns TLS off. If you leave this option out, the parameter `sslmode` in `url` decides. (not undefined or empty)
   */
  readonly tls?: boolean | PostgresTlsConfig
  /**
   * How often an idle process polls PostgreSQL for the writes of other processes. This matters behind a connection pooler in transaction mode, which does not pass on the notifications (`NOTIFY`) that announce writes. There, watches and `eventual` reads can lag by up to `pollMs`. A process that does receive notifications polls less often, with pauses of up to twice `pollMs`. (default 250; 10 to 10 000; milliseconds)
   */
  readonly pollMs: number
  /**
   * How long Concord waits for PostgreSQL to respond on a connection. After this time it drops the connection and opens a new one. (default 10000; 100 to 600 000; milliseconds)
   */
  readonly timeoutMs: number
  /**
   * What a process does when it finds that PostgreSQL has lost writes which the process has already applied. This can happen after a failover to an asynchronous replica. With `reload`, the process loads the data that the database has now, and continues to serve. With `stop`, it stops with the error `DIVERGED`. (default "reload")
   */
  readonly onLostHistory: 'reload' | 'stop'
}
export interface PostgresTlsConfig {
  /**
   * A PEM file with the certificate authorities that may sign the certificate of the PostgreSQL server. By default, Concord trusts the same authorities as Node.js. (not undefined or empty)
   */
  readonly ca?: string
  /**
   * A PEM file with the client certificate that Concord presents to PostgreSQL. Set `key` as well. (not undefined or empty)
   */
  readonly cert?: string
  /**
   * A PEM file with the private key for the client certificate in `cert`. (not undefined or empty)
   */
  readonly key?: string
  /**
   * The host name for which the certificate of the PostgreSQL server must be valid. The default is the host in `storage.postgres.url`.
   */
  readonly servername?: string | undefined
  /**
   * Whether Concord verifies the certificate of the PostgreSQL server. With `false`, any certificate is accepted. The connection is then still encrypted, but Concord cannot tell whether it is talking to the right server. (default true)
   */
  readonly verify: boolean
}
/**
 * Makes this node part of a cluster. Without this section, the node runs alone and opens no port for other nodes. There are two ways to create a new cluster: list its first nodes in `members`, or set `expect` to their number and let them find each other through `discovery`. Once the cluster exists, these options are only hints for finding the other members. (not undefined or empty)
 */
export interface ClusterConfig {
  /**
   * The name of the cluster. It must be the same on all members. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name: string
  readonly members?: FoundersConfig
  /**
   * The number of nodes that create a new cluster together. Use it instead of `members` if the nodes find each other by DNS or multicast (`discovery`). With `expect: 3`, the cluster is created when three new nodes have found each other. With the plugin `autopilot`, the default is 3. At first, start fewer than twice this number of nodes. Six new nodes with `expect: 3` could form two separate clusters, so they refuse to create any. If you use `autopilot` with `discovery.dns`, you can start more nodes at once. (1 to 15)
   */
  readonly expect?: number | undefined
  readonly discovery: DiscoveryConfig
  /**
   * How many members of the cluster should have a vote. While there are fewer voters, the leader gives a vote to nodes that join. Any further nodes remain learners, which have a copy of the data but do not vote. The default is the number of nodes in `members`, or the value of `expect`. (1 to 15)
   */
  readonly voters?: number | undefined
  /**
   * How long a member must be silent before a node at another address may take its place. This matters when a node loses its data and rejoins under its old `node.id`. The wait protects a running member from a second node that was given the same id by mistake. A node that rejoins at its old address does not have to wait. With the plugin `autopilot`, the default is 1000. (default 60000; 1 000 to 86 400 000; milliseconds)
   */
  readonly replaceAfterMs: number
  /**
   * A secret of at least 16 characters that all members share. They use it to authenticate each other and to encrypt their connections. You can also give a list of up to four secrets, such as the old and the new one during a rotation. Two nodes can connect if they have at least one secret in common. In the environment variable `CONCORD_CLUSTER_SECRET`, write the list as a JSON array. (at least 16 characters; not undefined or empty)
   *
   * @minItems 1
   * @maxItems 4
   */
  readonly secret?: string | string[]
  readonly tls?: PeerTlsConfig
  /**
   * The address on which this node listens for the other members. The default follows the address of this node in `cluster.advertise` or `cluster.members`. If that address is remote and you set `cluster.secret` or `cluster.tls`, the node listens at its port on all interfaces. If `cluster.members` has a loopback address, such as `127.0.0.1:4102`, the node listens there. With `autopilot` and a secret or TLS, it listens on all interfaces, at port 4100 or the port in `cluster.discovery.dns`. (default "127.0.0.1:4100"; host:port, an IPv6 host in brackets)
   */
  readonly listen: string
  /**
   * The address at which the other members reach this node. With `cluster.members`, the default is the address listed there for this node. Without `cluster.members`, the default is `cluster.listen`. That does not work for a node that listens on all interfaces, because others cannot connect to `0.0.0.0`. With the plugin `autopilot`, such a node advertises its machine's IP address. If the machine has several, the node picks the one to which a name in `cluster.discovery.dns` resolves. (host:port, an IPv6 host in brackets)
   */
  readonly advertise?: string | undefined
  /**
   * Allows the node to listen for other members on an address other than loopback even though neither `secret` nor `tls` is set. The connections between the members are then neither authenticated nor encrypted. (default false)
   */
  readonly insecure: boolean
}
/**
 * Lists all the nodes that create the cluster together. The object maps the `node.id` of each node to the address at which the other members reach that node. As an environment variable, it looks like this: `CONCORD_CLUSTER_MEMBERS=n1=10.0.0.1:4100,n2=10.0.0.2:4100`. (at least 1; not undefined or empty)
 */
export interface FoundersConfig {
  readonly [k: string]: string
}
/**
 * How nodes find each other.
 */
export interface DiscoveryConfig {
  /**
   * The DNS names that this node looks up to find other nodes. Each name must be fully qualified. A name such as `_peers._tcp.concord.default.svc.cluster.local` is looked up as SRV records. A name with a port, such as `concord.example.org:4100`, is looked up as IP addresses.
   */
  readonly dns?: string[] | undefined
  /**
   * Finds other nodes on the local network by multicast. The node announces itself to the group 239.255.41.0 on UDP port 4100, and listens for the announcements of other nodes. (default false)
   */
  readonly multicast: boolean
}
/**
 * Protects the connections between the members with mutual TLS, as an alternative to `cluster.secret`. All three options name PEM files, which the node reads again when they change. (not undefined or empty)
 */
export interface PeerTlsConfig {
  /**
   * A PEM file with the certificate of the authority that signed the certificates of all members. (not undefined or empty)
   */
  readonly ca: string
  /**
   * A PEM file with the certificate that this node presents to the other members. (not undefined or empty)
   */
  readonly cert: string
  /**
   * A PEM file with the private key of this node. (not undefined or empty)
   */
  readonly key: string
}
/**
 * The defaults for reads. Each call can override them.
 */
export interface ReadsConfig {
  /**
   * The consistency of a read that does not pass its own `consistency`. With `leader` and `strong`, reads are linearizable: they see every write that was acknowledged before the read began. `leader` relies on the clocks of the machines running at nearly the same speed, and `strong` does not rely on clocks at all. With `eventual`, the node answers from its own copy of the data, which may be out of date. (default "leader")
   */
  readonly consistency: 'leader' | 'strong' | 'eventual'
}
/**
 * Limits on sizes, counts and memory. Concord refuses calls that would exceed them.
 */
export interface LimitsConfig {
  /**
   * The largest value that can be stored. The size is measured after the value has been encoded, and before any compression. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly valueBytes: number
  /**
   * The maximum number of items in one call of `putMany`, `getMany`, `deleteMany` or `touchMany`. It is also the maximum number of operations in one transaction. (default 500; 1 to 10 000)
   */
  readonly batch: number
  /**
   * The node combines concurrent writes into batches, and replicates each batch as one entry of its log. This option limits the size of a batch. A single write that is larger is still accepted, and gets an entry of its own. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly entryBytes: number
  /**
   * An `entries()` iterator sees the data as it was when the iterator started, so the node keeps the old values of keys that change meanwhile. This option limits the memory for those old values. Above the limit, the oldest iterator fails with `SNAPSHOT_TOO_OLD`. The error has a key in `details.cursor`, and you can start a new iterator after that key. Open transaction functions may keep the same amount of old values again. With less than 2 GiB of memory, the default is 1/32 of the memory. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly iteratorBytes: number
  /**
   * The maximum total size of the writes that are queued for the node's log. When this queue is full, new writes are refused with `OVERLOADED`. A plugin may have to process a write before it enters this queue. Those writes wait in a separate queue, which has the same size limit. In a cluster, it also limits the committed writes that a member has not applied yet. With less than 2 GiB of memory, the default is 1/32 of the memory. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly queueBytes: number
  /**
   * How much memory all running reads may use together. Reads need memory for unsent answers, for listing keys, for sorting query results, and for delivering changes to watches. When the memory is used up, further reads wait, and fail with `OVERLOADED` if their deadline passes first. The default is 1/16 of the JavaScript heap limit. It is lower if the stored data leaves too little memory free. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly readBytes?: number | undefined
  /**
   * The memory quota, which is how much memory keys, values and indexes may use. When the quota is reached, writes that add data are refused with `MEMORY_FULL`. In a cluster, the smallest quota of any member applies. On PostgreSQL, the quota of a process that starts beside clearly larger ones limits only its own writes. A node also lowers its quota if its disk volume is too small for that much data. By default, the quota is as large as half of the memory of the container or machine allows, which leaves the other half to your application. `concord start` counts on all of the memory. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly memoryBytes?: number | undefined
  /**
   * How many clients may be connected to the node at once. Clients on the local socket of the node and clients that use `connect()` with an HTTP URL are counted together. (default 256; 1 to 65 535)
   */
  readonly connections: number
}
/**
 * A write that has a `requestId` is applied only once, even if you retry it. These options say how many ids the store remembers, and for how long.
 */
export interface RequestsConfig {
  /**
   * How long the store remembers the `requestId` of a write. If you retry the write with the same id within this time, it is applied only once. (default 600000; 1 000 to 86 400 000; milliseconds)
   */
  readonly keepMs: number
  /**
   * The maximum number of `requestId`s that the store remembers. When this number is reached, writes with a new id are refused with `REQUEST_TABLE_FULL`. The store never forgets an id early to make room. (default 100000; 1 to 1 000 000)
   */
  readonly max: number
}
/**
 * The timers of Raft, the protocol with which the members elect a leader and replicate writes. Leave them alone unless your network is slow.
 */
export interface RaftConfig {
  /**
   * How long a node waits without hearing from a leader before it starts an election. The actual wait is a random time between this value and twice this value. The value must exceed `raft.leaseMs` by at least 15 ms. (default 1000; 50 to 60 000; milliseconds)
   */
  readonly electionTimeoutMs: number
  /**
   * How often the leader sends a heartbeat to the other members. While the cluster is idle, the leader may wait longer between heartbeats, up to 250 ms. Heartbeats also renew the leader's lease (`raft.leaseMs`), during which it can answer reads without asking the other members. (default 50; 5 to 10 000; milliseconds)
   */
  readonly heartbeatMs: number
  /**
   * The length of the leader's lease. During the lease, the leader answers reads with `consistency: 'leader'` without asking the other members. Each heartbeat that a majority confirms starts a new lease, counted from when the heartbeat was sent. The value must be at least twice `raft.heartbeatMs`. (default 150; 10 to 30 000; milliseconds)
   */
  readonly leaseMs: number
}
/**
 * A node records every write in a log. From time to time it saves all its data as a snapshot, and deletes the older part of the log. These options say when that happens, and how much of the log is kept.
 */
export interface SnapshotConfig {
  /**
   * The node takes a new snapshot of its data when its log of writes has grown by this many bytes. If you do not set this option, a large store lets its log grow further, as far as memory and disk space allow. To keep restarts fast, it takes one earlier if the log would take longer to replay than a snapshot would take to load. For a member of a cluster with `storage: "memory"`, the default is at most 1/32 of the memory. (default 67108864; 1 048 576 to 17 179 869 184; bytes)
   */
  readonly logBytes: number
  /**
   * How many bytes of its log of writes a node keeps after it has taken a snapshot of its data. Older writes are deleted from the log. A member that is slightly behind can catch up from the kept writes, and does not need the whole snapshot. If loading the snapshot would be faster than replaying that many writes, a node with a data directory keeps fewer. The value must not exceed `snapshot.logBytes`. (default 16777216; 0 to 17 179 869 184; bytes)
   */
  readonly keepBytes: number
}
/**
 * The messages that the node logs for its operator.
 */
export interface LogConfig {
  /**
   * The lowest level of messages that are logged. For `concord start` and `concord dev`, the default is `info`. (default "warn")
   */
  readonly level: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent'
  /**
   * The format of log messages. `json` writes each message as one line of JSON, and `text` writes lines for people to read. `auto` uses `text` on a terminal, and `json` elsewhere. (default "auto")
   */
  readonly format: 'auto' | 'json' | 'text'
}
