/**
 * Generated from schema.ts by `npm run schema`; edit that file. `…Options` is what a config may contain, `…Config` what
 * is in force: defaults filled in, paths absolute.
 */

export interface CoreOptions {
  readonly node?: NodeOptions | undefined
  /**
   * Where the data lives: a directory, PostgreSQL, or `'memory'`, in which case every start is empty.
   */
  readonly storage?: 'memory' | StorageOptions | undefined
  /**
   * Several processes of this machine open the same directory: one runs the node, the others are its clients, and one of them takes over when it ends. (default false)
   */
  readonly shared?: boolean | undefined
  /**
   * `open()` runs the node on a worker thread, where a busy application does not delay it. `concord start` ignores it. (default false)
   */
  readonly thread?: boolean | undefined
  readonly cluster?: ClusterOptions | undefined
  readonly reads?: ReadsOptions | undefined
  /**
   * Deadline of a call that does not give its own. Past it the call rejects; it never hangs. (default 5000; 1 to 2 147 483 647; milliseconds)
   */
  readonly timeoutMs?: number | undefined
  readonly limits?: LimitsOptions | undefined
  readonly requests?: RequestsOptions | undefined
  readonly raft?: RaftOptions | undefined
  readonly snapshot?: SnapshotOptions | undefined
  readonly log?: LogOptions | undefined
  /**
   * `close()` waits this long for functions under a lock, and what is left of it for calls in progress. (default 10000; 0 to 2 147 483 647; milliseconds)
   */
  readonly shutdownMs?: number | undefined
  /**
   * Longest time for one step of one plugin: setup, ready, drain, close. (default 10000; 1 to 2 147 483 647; milliseconds)
   */
  readonly pluginTimeoutMs?: number | undefined
}
/**
 * This node.
 */
export interface NodeOptions {
  /**
   * Name of this node, unique in its cluster; required with several members or `expect`. It is stored in the data directory: a directory with another name is refused. With `storage.postgres` the default is the host name and the process id. With the plugin `autopilot` and without `members`, it is the name in the data directory, or else the host name. (default "n1"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly id?: string | undefined
  /**
   * What fails together with this node, such as an availability zone or a machine. The plugin `autopilot` spreads the votes over the zones. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly zone?: string | undefined
}
export interface StorageOptions {
  /**
   * Directory of the log and the snapshots. Only one process can use it at a time, unless `shared` is set. (default "./data")
   */
  readonly dir?: string | undefined
  /**
   * When a write is durable. `always`: before its promise resolves. `interval` and `never`: it survives a crash of the process, but the power loss of a machine can take writes that were acknowledged. (default "always")
   */
  readonly fsync?: 'always' | 'interval' | 'never' | undefined
  /**
   * Longest time between two fsyncs with `fsync: interval`. (default 100; 1 to 60 000; milliseconds)
   */
  readonly intervalMs?: number | undefined
  /**
   * Size of one log file. The next one is written ahead, so that its disk space is allocated before it is needed. (default 67108864; 1 048 576 to 1 073 741 824; bytes)
   */
  readonly segmentBytes?: number | undefined
  readonly postgres?: PostgresOptions | undefined
}
/**
 * Keeps the log and the snapshots in PostgreSQL instead of a directory: see docs/postgres.md. Needs the package `pg`. Not with `dir`, `cluster` or `shared`.
 */
export interface PostgresOptions {
  /**
   * The primary server, or a pooler in front of it: `postgres://user:password@host:5432/database`. Keeps the log and the snapshots there instead of in `dir`.
   */
  readonly url: string
  /**
   * Replaces the password of `url`. In code also a function, which may be async and is called for each new connection.
   */
  readonly password?: string | undefined
  /**
   * A file with the password, which is read for each new connection; line ends after it are ignored. Not with `password`.
   */
  readonly passwordFile?: string | undefined
  /**
   * The schema of the tables, at most 63 bytes. It is created if it does not exist. (default "concord")
   */
  readonly schema?: string | undefined
  /**
   * Name of the store. Stores with different names share the tables, and no data. (default "default"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name?: string | undefined
  /**
   * `true`, or its options: TLS, with the server's certificate verified. `false`: no TLS. Absent: as `sslmode` in `url` says.
   */
  readonly tls?: boolean | PostgresTlsOptions | undefined
  /**
   * How often an idle process asks for the writes of others; half as often while it receives notifications. Through a transaction pooler, watches and local reads lag by up to this time. (default 250; 10 to 10 000; milliseconds)
   */
  readonly pollMs?: number | undefined
  /**
   * A connection on which the server does not respond for this long is replaced. (default 10000; 100 to 600 000; milliseconds)
   */
  readonly timeoutMs?: number | undefined
  /**
   * What a process does when the database has lost writes that it has applied, as after an asynchronous failover. `reload`: loads what the database has, and serves again. `stop`: stops with `DIVERGED`. (default "reload")
   */
  readonly onLostHistory?: 'reload' | 'stop' | undefined
}
export interface PostgresTlsOptions {
  /**
   * PEM file of the authorities that may sign the server's certificate. Absent: those that Node.js trusts.
   */
  readonly ca?: string | undefined
  /**
   * PEM file of a client certificate, with `key`.
   */
  readonly cert?: string | undefined
  /**
   * PEM file of the private key of `cert`.
   */
  readonly key?: string | undefined
  /**
   * The name that the server's certificate must have. Absent: the host of `url`.
   */
  readonly servername?: string | undefined
  /**
   * `false` accepts any certificate: the connection is encrypted, but not authenticated. (default true)
   */
  readonly verify?: boolean | undefined
}
/**
 * The cluster this node founds or belongs to. Absent: a single node, and no port for peers is opened. Founded by `members`, or by the first `expect` nodes that `discovery` finds; afterwards both are only hints for finding other members.
 */
export interface ClusterOptions {
  /**
   * Name of the cluster, the same on all members. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name: string
  readonly members?: FoundersOptions | undefined
  /**
   * Instead of `members`: the cluster is founded when this many nodes have found each other by `discovery`, but not while there are twice as many. With the plugin `autopilot` the default is 3, and with `discovery.dns` any larger number founds one cluster too. (1 to 15)
   */
  readonly expect?: number | undefined
  readonly discovery?: DiscoveryOptions | undefined
  /**
   * Number of voters that the leader maintains by promoting nodes that join. Absent: the number of founders in `members` or `expect`. Further nodes stay learners: they have the data and do not vote. (1 to 15)
   */
  readonly voters?: number | undefined
  /**
   * How long the leader must have heard nothing from a member before an empty node with its name and another address may replace it. From the same address it may do so at once. With the plugin `autopilot` the default is 1000. (default 60000; 1 000 to 86 400 000; milliseconds)
   */
  readonly replaceAfterMs?: number | undefined
  /**
   * Shared by all members; they authenticate and encrypt with it. At least 16 characters. To rotate it, give a list of up to four (in the variable: as JSON): two nodes connect if they have one in common. (at least 16 characters)
   *
   * @minItems 1
   * @maxItems 4
   */
  readonly secret?: string | string[] | undefined
  readonly tls?: PeerTlsOptions | undefined
  /**
   * Address on which this node listens for peers. Its own entry in `members` replaces the default if that is a loopback address, and `advertise` is absent. With the plugin `autopilot` and either `secret` or `tls`, and without `members`, the default is all interfaces, with the port in `discovery.dns`. (default "127.0.0.1:4100"; host:port, an IPv6 host in brackets)
   */
  readonly listen?: string | undefined
  /**
   * Address at which the other members reach this node. Absent: its own entry in `members`, or `listen`. With the plugin `autopilot`, a node that listens on all interfaces takes the address of its machine; of several, the one that DNS lists. (host:port, an IPv6 host in brackets)
   */
  readonly advertise?: string | undefined
  /**
   * Listen for peers beyond loopback with neither `secret` nor `tls`. (default false)
   */
  readonly insecure?: boolean | undefined
}
/**
 * The founders, all of them: node id to the address at which the other members reach it. In the variable: `n1=10.0.0.1:4100,n2=10.0.0.2:4100`. (at least 1)
 */
export interface FoundersOptions {
  readonly [k: string]: string
}
/**
 * How nodes find each other.
 */
export interface DiscoveryOptions {
  /**
   * Fully qualified names to look up: `_peers._tcp.concord.default.svc.cluster.local` for SRV records, `concord.example.org:4100` for addresses.
   */
  readonly dns?: string[] | undefined
  /**
   * Announce this node on the local network (239.255.41.0, UDP port 4100), and listen for others. (default false)
   */
  readonly multicast?: boolean | undefined
}
/**
 * Mutual TLS between peers, instead of `secret`. PEM files, which are read again when they change.
 */
export interface PeerTlsOptions {
  /**
   * Certificate of the authority that signed the certificates of all members.
   */
  readonly ca: string
  /**
   * Certificate of this node.
   */
  readonly cert: string
  /**
   * File with the private key of this node.
   */
  readonly key: string
}
/**
 * Reads, when the call does not say otherwise.
 */
export interface ReadsOptions {
  /**
   * Consistency of a read when the call does not set it. `leader`: linearizable while clocks drift within bounds. `strong`: linearizable without any clock. `eventual`: this node's own state. (default "leader")
   */
  readonly consistency?: 'leader' | 'strong' | 'eventual' | undefined
}
/**
 * Sizes and counts past which a call is refused.
 */
export interface LimitsOptions {
  /**
   * Largest value, encoded, before compression. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly valueBytes?: number | undefined
  /**
   * Most items in one `putMany`, `getMany`, `deleteMany` or `touchMany`, and operations in one transaction. (default 500; 1 to 10 000)
   */
  readonly batch?: number | undefined
  /**
   * Largest entry of the log, unless one command alone is larger. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly entryBytes?: number | undefined
  /**
   * Old versions kept for the readers of `entries()`. Past it the oldest reader gets `SNAPSHOT_TOO_OLD` with a cursor. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly iteratorBytes?: number | undefined
  /**
   * Commands that wait to be written, and, counted apart, writes that a plugin holds. Past it new ones are refused with `OVERLOADED`. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly queueBytes?: number | undefined
  /**
   * Memory that all reads hold at one time: unsent answers, pages, sorted matches, batches of watches. Beyond it, reads wait, and get `OVERLOADED` at their deadline. Default: a 16th of the heap, or less if the data leaves less room. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly readBytes?: number | undefined
  /**
   * Memory for keys, values and indexes. At the quota of the smallest member, writes that add data are refused with `MEMORY_FULL`. A small volume lowers the quota. Default: what the container or the machine can hold. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly memoryBytes?: number | undefined
  /**
   * Clients that may be connected at once, by the node's own socket and by HTTP upgrades together. (default 256; 1 to 65 535)
   */
  readonly connections?: number | undefined
}
/**
 * Retries that apply once.
 */
export interface RequestsOptions {
  /**
   * How long a `requestId` is remembered: a retry within this time applies once. (default 600000; 1 000 to 86 400 000; milliseconds)
   */
  readonly keepMs?: number | undefined
  /**
   * Most `requestId`s remembered. When the table is full new ones are refused; none is dropped early. (default 100000; 1 to 1 000 000)
   */
  readonly max?: number | undefined
}
/**
 * Raft's timers. Leave them alone unless the network is slow.
 */
export interface RaftOptions {
  /**
   * A follower that has heard no leader for this long, or up to twice this long, asks for votes. Longer than `leaseMs`. (default 1000; 50 to 60 000; milliseconds)
   */
  readonly electionTimeoutMs?: number | undefined
  /**
   * Time between heartbeats; each renews the lease. An unused leader waits up to 250 ms. (default 50; 5 to 10 000; milliseconds)
   */
  readonly heartbeatMs?: number | undefined
  /**
   * How long a round of heartbeats lets the leader answer `leader` reads alone. At least twice `heartbeatMs`. (default 150; 10 to 30 000; milliseconds)
   */
  readonly leaseMs?: number | undefined
}
/**
 * When snapshots are taken and the log is compacted.
 */
export interface SnapshotOptions {
  /**
   * A snapshot is taken when the log since the last one has grown by this much, or earlier if replaying it would take longer than loading a snapshot. (default 67108864; 1 048 576 to 17 179 869 184; bytes)
   */
  readonly logBytes?: number | undefined
  /**
   * Log kept behind a snapshot, so that a slow follower needs no snapshot. A data directory keeps less if loading the snapshot is faster than replaying that log. At most `logBytes`. (default 16777216; 0 to 17 179 869 184; bytes)
   */
  readonly keepBytes?: number | undefined
}
/**
 * The node's own log.
 */
export interface LogOptions {
  /**
   * Lowest level that is logged. `concord start` and `concord dev` log from `info` on if it is not set. (default "warn")
   */
  readonly level?: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent' | undefined
  /**
   * `json`: a line of JSON each. `text`: for people. `auto`: text on a terminal, json elsewhere. (default "auto")
   */
  readonly format?: 'auto' | 'json' | 'text' | undefined
}

export interface CoreConfig {
  readonly node: NodeConfig
  /**
   * Where the data lives: a directory, PostgreSQL, or `'memory'`, in which case every start is empty.
   */
  readonly storage: 'memory' | StorageConfig
  /**
   * Several processes of this machine open the same directory: one runs the node, the others are its clients, and one of them takes over when it ends. (default false)
   */
  readonly shared: boolean
  /**
   * `open()` runs the node on a worker thread, where a busy application does not delay it. `concord start` ignores it. (default false)
   */
  readonly thread: boolean
  readonly cluster?: ClusterConfig | undefined
  readonly reads: ReadsConfig
  /**
   * Deadline of a call that does not give its own. Past it the call rejects; it never hangs. (default 5000; 1 to 2 147 483 647; milliseconds)
   */
  readonly timeoutMs: number
  readonly limits: LimitsConfig
  readonly requests: RequestsConfig
  readonly raft: RaftConfig
  readonly snapshot: SnapshotConfig
  readonly log: LogConfig
  /**
   * `close()` waits this long for functions under a lock, and what is left of it for calls in progress. (default 10000; 0 to 2 147 483 647; milliseconds)
   */
  readonly shutdownMs: number
  /**
   * Longest time for one step of one plugin: setup, ready, drain, close. (default 10000; 1 to 2 147 483 647; milliseconds)
   */
  readonly pluginTimeoutMs: number
}
/**
 * This node.
 */
export interface NodeConfig {
  /**
   * Name of this node, unique in its cluster; required with several members or `expect`. It is stored in the data directory: a directory with another name is refused. With `storage.postgres` the default is the host name and the process id. With the plugin `autopilot` and without `members`, it is the name in the data directory, or else the host name. (default "n1"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly id: string
  /**
   * What fails together with this node, such as an availability zone or a machine. The plugin `autopilot` spreads the votes over the zones. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly zone?: string | undefined
}
export interface StorageConfig {
  /**
   * Directory of the log and the snapshots. Only one process can use it at a time, unless `shared` is set. (default "./data")
   */
  readonly dir: string
  /**
   * When a write is durable. `always`: before its promise resolves. `interval` and `never`: it survives a crash of the process, but the power loss of a machine can take writes that were acknowledged. (default "always")
   */
  readonly fsync: 'always' | 'interval' | 'never'
  /**
   * Longest time between two fsyncs with `fsync: interval`. (default 100; 1 to 60 000; milliseconds)
   */
  readonly intervalMs: number
  /**
   * Size of one log file. The next one is written ahead, so that its disk space is allocated before it is needed. (default 67108864; 1 048 576 to 1 073 741 824; bytes)
   */
  readonly segmentBytes: number
  readonly postgres?: PostgresConfig | undefined
}
/**
 * Keeps the log and the snapshots in PostgreSQL instead of a directory: see docs/postgres.md. Needs the package `pg`. Not with `dir`, `cluster` or `shared`.
 */
export interface PostgresConfig {
  /**
   * The primary server, or a pooler in front of it: `postgres://user:password@host:5432/database`. Keeps the log and the snapshots there instead of in `dir`.
   */
  readonly url: string
  /**
   * Replaces the password of `url`. In code also a function, which may be async and is called for each new connection.
   */
  readonly password?: string | undefined
  /**
   * A file with the password, which is read for each new connection; line ends after it are ignored. Not with `password`.
   */
  readonly passwordFile?: string | undefined
  /**
   * The schema of the tables, at most 63 bytes. It is created if it does not exist. (default "concord")
   */
  readonly schema: string
  /**
   * Name of the store. Stores with different names share the tables, and no data. (default "default"; a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name: string
  /**
   * `true`, or its options: TLS, with the server's certificate verified. `false`: no TLS. Absent: as `sslmode` in `url` says.
   */
  readonly tls?: boolean | PostgresTlsConfig | undefined
  /**
   * How often an idle process asks for the writes of others; half as often while it receives notifications. Through a transaction pooler, watches and local reads lag by up to this time. (default 250; 10 to 10 000; milliseconds)
   */
  readonly pollMs: number
  /**
   * A connection on which the server does not respond for this long is replaced. (default 10000; 100 to 600 000; milliseconds)
   */
  readonly timeoutMs: number
  /**
   * What a process does when the database has lost writes that it has applied, as after an asynchronous failover. `reload`: loads what the database has, and serves again. `stop`: stops with `DIVERGED`. (default "reload")
   */
  readonly onLostHistory: 'reload' | 'stop'
}
export interface PostgresTlsConfig {
  /**
   * PEM file of the authorities that may sign the server's certificate. Absent: those that Node.js trusts.
   */
  readonly ca?: string | undefined
  /**
   * PEM file of a client certificate, with `key`.
   */
  readonly cert?: string | undefined
  /**
   * PEM file of the private key of `cert`.
   */
  readonly key?: string | undefined
  /**
   * The name that the server's certificate must have. Absent: the host of `url`.
   */
  readonly servername?: string | undefined
  /**
   * `false` accepts any certificate: the connection is encrypted, but not authenticated. (default true)
   */
  readonly verify: boolean
}
/**
 * The cluster this node founds or belongs to. Absent: a single node, and no port for peers is opened. Founded by `members`, or by the first `expect` nodes that `discovery` finds; afterwards both are only hints for finding other members.
 */
export interface ClusterConfig {
  /**
   * Name of the cluster, the same on all members. (a letter or digit, then up to 62 letters, digits, dots, dashes and underscores)
   */
  readonly name: string
  readonly members?: FoundersConfig | undefined
  /**
   * Instead of `members`: the cluster is founded when this many nodes have found each other by `discovery`, but not while there are twice as many. With the plugin `autopilot` the default is 3, and with `discovery.dns` any larger number founds one cluster too. (1 to 15)
   */
  readonly expect?: number | undefined
  readonly discovery: DiscoveryConfig
  /**
   * Number of voters that the leader maintains by promoting nodes that join. Absent: the number of founders in `members` or `expect`. Further nodes stay learners: they have the data and do not vote. (1 to 15)
   */
  readonly voters?: number | undefined
  /**
   * How long the leader must have heard nothing from a member before an empty node with its name and another address may replace it. From the same address it may do so at once. With the plugin `autopilot` the default is 1000. (default 60000; 1 000 to 86 400 000; milliseconds)
   */
  readonly replaceAfterMs: number
  /**
   * Shared by all members; they authenticate and encrypt with it. At least 16 characters. To rotate it, give a list of up to four (in the variable: as JSON): two nodes connect if they have one in common. (at least 16 characters)
   *
   * @minItems 1
   * @maxItems 4
   */
  readonly secret?: string | string[] | undefined
  readonly tls?: PeerTlsConfig | undefined
  /**
   * Address on which this node listens for peers. Its own entry in `members` replaces the default if that is a loopback address, and `advertise` is absent. With the plugin `autopilot` and either `secret` or `tls`, and without `members`, the default is all interfaces, with the port in `discovery.dns`. (default "127.0.0.1:4100"; host:port, an IPv6 host in brackets)
   */
  readonly listen: string
  /**
   * Address at which the other members reach this node. Absent: its own entry in `members`, or `listen`. With the plugin `autopilot`, a node that listens on all interfaces takes the address of its machine; of several, the one that DNS lists. (host:port, an IPv6 host in brackets)
   */
  readonly advertise?: string | undefined
  /**
   * Listen for peers beyond loopback with neither `secret` nor `tls`. (default false)
   */
  readonly insecure: boolean
}
/**
 * The founders, all of them: node id to the address at which the other members reach it. In the variable: `n1=10.0.0.1:4100,n2=10.0.0.2:4100`. (at least 1)
 */
export interface FoundersConfig {
  readonly [k: string]: string
}
/**
 * How nodes find each other.
 */
export interface DiscoveryConfig {
  /**
   * Fully qualified names to look up: `_peers._tcp.concord.default.svc.cluster.local` for SRV records, `concord.example.org:4100` for addresses.
   */
  readonly dns?: string[] | undefined
  /**
   * Announce this node on the local network (239.255.41.0, UDP port 4100), and listen for others. (default false)
   */
  readonly multicast: boolean
}
/**
 * Mutual TLS between peers, instead of `secret`. PEM files, which are read again when they change.
 */
export interface PeerTlsConfig {
  /**
   * Certificate of the authority that signed the certificates of all members.
   */
  readonly ca: string
  /**
   * Certificate of this node.
   */
  readonly cert: string
  /**
   * File with the private key of this node.
   */
  readonly key: string
}
/**
 * Reads, when the call does not say otherwise.
 */
export interface ReadsConfig {
  /**
   * Consistency of a read when the call does not set it. `leader`: linearizable while clocks drift within bounds. `strong`: linearizable without any clock. `eventual`: this node's own state. (default "leader")
   */
  readonly consistency: 'leader' | 'strong' | 'eventual'
}
/**
 * Sizes and counts past which a call is refused.
 */
export interface LimitsConfig {
  /**
   * Largest value, encoded, before compression. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly valueBytes: number
  /**
   * Most items in one `putMany`, `getMany`, `deleteMany` or `touchMany`, and operations in one transaction. (default 500; 1 to 10 000)
   */
  readonly batch: number
  /**
   * Largest entry of the log, unless one command alone is larger. (default 1048576; 1 024 to 16 777 216; bytes)
   */
  readonly entryBytes: number
  /**
   * Old versions kept for the readers of `entries()`. Past it the oldest reader gets `SNAPSHOT_TOO_OLD` with a cursor. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly iteratorBytes: number
  /**
   * Commands that wait to be written, and, counted apart, writes that a plugin holds. Past it new ones are refused with `OVERLOADED`. (default 67108864; 1 048 576 to 4 294 967 296; bytes)
   */
  readonly queueBytes: number
  /**
   * Memory that all reads hold at one time: unsent answers, pages, sorted matches, batches of watches. Beyond it, reads wait, and get `OVERLOADED` at their deadline. Default: a 16th of the heap, or less if the data leaves less room. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly readBytes?: number | undefined
  /**
   * Memory for keys, values and indexes. At the quota of the smallest member, writes that add data are refused with `MEMORY_FULL`. A small volume lowers the quota. Default: what the container or the machine can hold. (1 048 576 to 1 099 511 627 776; bytes)
   */
  readonly memoryBytes?: number | undefined
  /**
   * Clients that may be connected at once, by the node's own socket and by HTTP upgrades together. (default 256; 1 to 65 535)
   */
  readonly connections: number
}
/**
 * Retries that apply once.
 */
export interface RequestsConfig {
  /**
   * How long a `requestId` is remembered: a retry within this time applies once. (default 600000; 1 000 to 86 400 000; milliseconds)
   */
  readonly keepMs: number
  /**
   * Most `requestId`s remembered. When the table is full new ones are refused; none is dropped early. (default 100000; 1 to 1 000 000)
   */
  readonly max: number
}
/**
 * Raft's timers. Leave them alone unless the network is slow.
 */
export interface RaftConfig {
  /**
   * A follower that has heard no leader for this long, or up to twice this long, asks for votes. Longer than `leaseMs`. (default 1000; 50 to 60 000; milliseconds)
   */
  readonly electionTimeoutMs: number
  /**
   * Time between heartbeats; each renews the lease. An unused leader waits up to 250 ms. (default 50; 5 to 10 000; milliseconds)
   */
  readonly heartbeatMs: number
  /**
   * How long a round of heartbeats lets the leader answer `leader` reads alone. At least twice `heartbeatMs`. (default 150; 10 to 30 000; milliseconds)
   */
  readonly leaseMs: number
}
/**
 * When snapshots are taken and the log is compacted.
 */
export interface SnapshotConfig {
  /**
   * A snapshot is taken when the log since the last one has grown by this much, or earlier if replaying it would take longer than loading a snapshot. (default 67108864; 1 048 576 to 17 179 869 184; bytes)
   */
  readonly logBytes: number
  /**
   * Log kept behind a snapshot, so that a slow follower needs no snapshot. A data directory keeps less if loading the snapshot is faster than replaying that log. At most `logBytes`. (default 16777216; 0 to 17 179 869 184; bytes)
   */
  readonly keepBytes: number
}
/**
 * The node's own log.
 */
export interface LogConfig {
  /**
   * Lowest level that is logged. `concord start` and `concord dev` log from `info` on if it is not set. (default "warn")
   */
  readonly level: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent'
  /**
   * `json`: a line of JSON each. `text`: for people. `auto`: text on a terminal, json elsewhere. (default "auto")
   */
  readonly format: 'auto' | 'json' | 'text'
}
