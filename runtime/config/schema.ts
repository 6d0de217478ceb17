/**
 * Every option of core, once: type, bounds, unit, default, environment variable and one sentence.
 *
 * The option types, the editor's schema, the reference page and `concord config explain` are made from
 * this object; `npm run schema` writes the files. The options of a plugin are in the plugin's own schema.
 *
 * Concord's own keywords: `x-env` names the variable, `x-secret` hides the value wherever a config is printed,
 * `x-path` marks a path relative to the config file, `x-unit` documents the unit, `x-expected` describes a
 * pattern in words. An object with `required` is a section that is off while it is absent.
 */
import { DEFAULT_LISTEN } from './peer-address.ts'
import { ADDRESS_PATTERN } from '../../core/base/address.ts'
import type { Schema } from './options.ts'

const MiB = 1024 * 1024
const longestTimerMs = 2 ** 31 - 1

const address = {
  type: 'string',
  pattern: ADDRESS_PATTERN,
  'x-expected': 'host:port, an IPv6 host in brackets',
} as const

const node = {
  title: 'NodeOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    id: {
      type: 'string',
      description:
        'Name of this node, unique in its cluster; required with several members or `expect`. It is stored in the data directory: a directory with another name is refused. With `storage.postgres` the default is the host name and the process id. With the plugin `autopilot` and without `members`, it is the name in the data directory, or else the host name.',
      default: 'n1',
      pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$',
      'x-expected': 'a letter or digit, then up to 62 letters, digits, dots, dashes and underscores',
      'x-env': 'CONCORD_NODE_ID',
    },
    zone: {
      type: 'string',
      description:
        'What fails together with this node, such as an availability zone or a machine. The plugin `autopilot` spreads the votes over the zones.',
      pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$',
      'x-expected': 'a letter or digit, then up to 62 letters, digits, dots, dashes and underscores',
      'x-env': 'CONCORD_NODE_ZONE',
    },
  },
} as const satisfies Schema

const postgresTls = {
  title: 'PostgresTlsOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    ca: {
      type: 'string',
      description:
        "PEM file of the authorities that may sign the server's certificate. Absent: those that Node.js trusts.",
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS_CA',
    },
    cert: {
      type: 'string',
      description: 'PEM file of a client certificate, with `key`.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS_CERT',
    },
    key: {
      type: 'string',
      description: 'PEM file of the private key of `cert`.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS_KEY',
    },
    servername: {
      type: 'string',
      description: "The name that the server's certificate must have. Absent: the host of `url`.",
      minLength: 1,
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS_SERVERNAME',
    },
    verify: {
      type: 'boolean',
      description: '`false` accepts any certificate: the connection is encrypted, but not authenticated.',
      default: true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS_VERIFY',
    },
  },
} as const satisfies Schema

const postgres = {
  title: 'PostgresOptions',
  type: 'object',
  description:
    'Keeps the log and the snapshots in PostgreSQL instead of a directory: see docs/postgres.md. Needs the package `pg`. Not with `dir`, `cluster` or `shared`.',
  additionalProperties: false,
  required: ['url'],
  properties: {
    url: {
      type: 'string',
      description:
        'The primary server, or a pooler in front of it: `postgres://user:password@host:5432/database`. Keeps the log and the snapshots there instead of in `dir`.',
      'x-secret': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_URL',
    },
    password: {
      type: 'string',
      description:
        'Replaces the password of `url`. In code also a function, which may be async and is called for each new connection.',
      minLength: 1,
      'x-secret': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_PASSWORD',
    },
    passwordFile: {
      type: 'string',
      description:
        'A file with the password, which is read for each new connection; line ends after it are ignored. Not with `password`.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_STORAGE_POSTGRES_PASSWORD_FILE',
    },
    schema: {
      type: 'string',
      description: 'The schema of the tables, at most 63 bytes. It is created if it does not exist.',
      default: 'concord',
      minLength: 1,
      'x-env': 'CONCORD_STORAGE_POSTGRES_SCHEMA',
    },
    name: {
      type: 'string',
      description: 'Name of the store. Stores with different names share the tables, and no data.',
      default: 'default',
      pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$',
      'x-expected': 'a letter or digit, then up to 62 letters, digits, dots, dashes and underscores',
      'x-env': 'CONCORD_STORAGE_POSTGRES_NAME',
    },
    tls: {
      description:
        "`true`, or its options: TLS, with the server's certificate verified. `false`: no TLS. Absent: as `sslmode` in `url` says.",
      'x-env': 'CONCORD_STORAGE_POSTGRES_TLS',
      anyOf: [{ type: 'boolean' }, postgresTls],
    },
    pollMs: {
      type: 'integer',
      description:
        'How often an idle process asks for the writes of others; half as often while it receives notifications. Through a transaction pooler, watches and local reads lag by up to this time.',
      default: 250,
      minimum: 10,
      maximum: 10_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_STORAGE_POSTGRES_POLL_MS',
    },
    timeoutMs: {
      type: 'integer',
      description: 'A connection on which the server does not respond for this long is replaced.',
      default: 10_000,
      minimum: 100,
      maximum: 600_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_STORAGE_POSTGRES_TIMEOUT_MS',
    },
    onLostHistory: {
      type: 'string',
      enum: ['reload', 'stop'],
      description:
        'What a process does when the database has lost writes that it has applied, as after an asynchronous failover. `reload`: loads what the database has, and serves again. `stop`: stops with `DIVERGED`.',
      default: 'reload',
      'x-env': 'CONCORD_STORAGE_POSTGRES_ON_LOST_HISTORY',
    },
  },
} as const satisfies Schema

const storage = {
  title: 'StorageOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    dir: {
      type: 'string',
      description:
        'Directory of the log and the snapshots. Only one process can use it at a time, unless `shared` is set.',
      default: './data',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_DATA_DIR',
    },
    fsync: {
      type: 'string',
      enum: ['always', 'interval', 'never'],
      description:
        'When a write is durable. `always`: before its promise resolves. `interval` and `never`: it survives a crash of the process, but the power loss of a machine can take writes that were acknowledged.',
      default: 'always',
      'x-env': 'CONCORD_STORAGE_FSYNC',
    },
    intervalMs: {
      type: 'integer',
      description: 'Longest time between two fsyncs with `fsync: interval`.',
      default: 100,
      minimum: 1,
      maximum: 60_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_STORAGE_INTERVAL_MS',
    },
    segmentBytes: {
      type: 'integer',
      description:
        'Size of one log file. The next one is written ahead, so that its disk space is allocated before it is needed.',
      default: 64 * MiB,
      minimum: MiB,
      maximum: 1024 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_STORAGE_SEGMENT_BYTES',
    },
    postgres,
  },
} as const satisfies Schema

const tls = {
  title: 'PeerTlsOptions',
  type: 'object',
  description:
    'Mutual TLS between peers, instead of `secret`. PEM files, which are read again when they change.',
  additionalProperties: false,
  required: ['ca', 'cert', 'key'],
  properties: {
    ca: {
      type: 'string',
      description: 'Certificate of the authority that signed the certificates of all members.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_CLUSTER_TLS_CA',
    },
    cert: {
      type: 'string',
      description: 'Certificate of this node.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_CLUSTER_TLS_CERT',
    },
    key: {
      type: 'string',
      description: 'File with the private key of this node.',
      minLength: 1,
      'x-path': true,
      'x-env': 'CONCORD_CLUSTER_TLS_KEY',
    },
  },
} as const satisfies Schema

const discovery = {
  title: 'DiscoveryOptions',
  type: 'object',
  description: 'How nodes find each other.',
  additionalProperties: false,
  properties: {
    dns: {
      type: 'array',
      description:
        'Fully qualified names to look up: `_peers._tcp.concord.default.svc.cluster.local` for SRV records, `concord.example.org:4100` for addresses.',
      items: { type: 'string', minLength: 1 },
      'x-env': 'CONCORD_CLUSTER_DISCOVERY_DNS',
    },
    multicast: {
      type: 'boolean',
      description:
        'Announce this node on the local network (239.255.41.0, UDP port 4100), and listen for others.',
      default: false,
      'x-env': 'CONCORD_CLUSTER_DISCOVERY_MULTICAST',
    },
  },
} as const satisfies Schema

const cluster = {
  title: 'ClusterOptions',
  type: 'object',
  description:
    'The cluster this node founds or belongs to. Absent: a single node, and no port for peers is opened. Founded by `members`, or by the first `expect` nodes that `discovery` finds; afterwards both are only hints for finding other members.',
  additionalProperties: false,
  required: ['name'],
  properties: {
    name: {
      type: 'string',
      description: 'Name of the cluster, the same on all members.',
      pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$',
      'x-expected': 'a letter or digit, then up to 62 letters, digits, dots, dashes and underscores',
      'x-env': 'CONCORD_CLUSTER_NAME',
    },
    members: {
      title: 'FoundersOptions',
      type: 'object',
      description:
        'The founders, all of them: node id to the address at which the other members reach it. In the variable: `n1=10.0.0.1:4100,n2=10.0.0.2:4100`.',
      minProperties: 1,
      additionalProperties: address,
      'x-env': 'CONCORD_CLUSTER_MEMBERS',
    },
    expect: {
      type: 'integer',
      description:
        'Instead of `members`: the cluster is founded when this many nodes have found each other by `discovery`, but not while there are twice as many. With the plugin `autopilot` the default is 3, and with `discovery.dns` any larger number founds one cluster too.',
      minimum: 1,
      maximum: 15,
      'x-env': 'CONCORD_CLUSTER_EXPECT',
    },
    discovery,
    voters: {
      type: 'integer',
      description:
        'Number of voters that the leader maintains by promoting nodes that join. Absent: the number of founders in `members` or `expect`. Further nodes stay learners: they have the data and do not vote.',
      minimum: 1,
      maximum: 15,
      'x-env': 'CONCORD_CLUSTER_VOTERS',
    },
    replaceAfterMs: {
      type: 'integer',
      description:
        'How long the leader must have heard nothing from a member before an empty node with its name and another address may replace it. From the same address it may do so at once. With the plugin `autopilot` the default is 1000.',
      default: 60_000,
      minimum: 1000,
      maximum: 86_400_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_CLUSTER_REPLACE_AFTER_MS',
    },
    secret: {
      type: ['string', 'array'],
      description:
        'Shared by all members; they authenticate and encrypt with it. At least 16 characters. To rotate it, give a list of up to four (in the variable: as JSON): two nodes connect if they have one in common.',
      minLength: 16,
      items: { type: 'string', minLength: 16, 'x-secret': true },
      minItems: 1,
      maxItems: 4,
      'x-secret': true,
      'x-env': 'CONCORD_CLUSTER_SECRET',
    },
    tls,
    listen: {
      ...address,
      description:
        'Address on which this node listens for peers. Its own entry in `members` replaces the default if that is a loopback address, and `advertise` is absent. With the plugin `autopilot` and either `secret` or `tls`, and without `members`, the default is all interfaces, with the port in `discovery.dns`.',
      default: DEFAULT_LISTEN,
      'x-env': 'CONCORD_CLUSTER_LISTEN',
    },
    advertise: {
      ...address,
      description:
        'Address at which the other members reach this node. Absent: its own entry in `members`, or `listen`. With the plugin `autopilot`, a node that listens on all interfaces takes the address of its machine; of several, the one that DNS lists.',
      'x-env': 'CONCORD_CLUSTER_ADVERTISE',
    },
    insecure: {
      type: 'boolean',
      description: 'Listen for peers beyond loopback with neither `secret` nor `tls`.',
      default: false,
      'x-env': 'CONCORD_CLUSTER_INSECURE',
    },
  },
} as const satisfies Schema

const reads = {
  title: 'ReadsOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    consistency: {
      type: 'string',
      enum: ['leader', 'strong', 'eventual'],
      description:
        "Consistency of a read when the call does not set it. `leader`: linearizable while clocks drift within bounds. `strong`: linearizable without any clock. `eventual`: this node's own state.",
      default: 'leader',
      'x-env': 'CONCORD_READS_CONSISTENCY',
    },
  },
} as const satisfies Schema

const limits = {
  title: 'LimitsOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    valueBytes: {
      type: 'integer',
      description: 'Largest value, encoded, before compression.',
      default: MiB,
      minimum: 1024,
      maximum: 16 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_VALUE_BYTES',
    },
    batch: {
      type: 'integer',
      description:
        'Most items in one `putMany`, `getMany`, `deleteMany` or `touchMany`, and operations in one transaction.',
      default: 500,
      minimum: 1,
      maximum: 10_000,
      'x-env': 'CONCORD_LIMITS_BATCH',
    },
    entryBytes: {
      type: 'integer',
      description: 'Largest entry of the log, unless one command alone is larger.',
      default: MiB,
      minimum: 1024,
      maximum: 16 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_ENTRY_BYTES',
    },
    iteratorBytes: {
      type: 'integer',
      description:
        'Old versions kept for the readers of `entries()`. Past it the oldest reader gets `SNAPSHOT_TOO_OLD` with a cursor.',
      default: 64 * MiB,
      minimum: MiB,
      maximum: 4096 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_ITERATOR_BYTES',
    },
    queueBytes: {
      type: 'integer',
      description:
        'Commands that wait to be written, and, counted apart, writes that a plugin holds. Past it new ones are refused with `OVERLOADED`.',
      default: 64 * MiB,
      minimum: MiB,
      maximum: 4096 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_QUEUE_BYTES',
    },
    readBytes: {
      type: 'integer',
      description:
        'Memory that all reads hold at one time: unsent answers, pages, sorted matches, batches of watches. Beyond it, reads wait, and get `OVERLOADED` at their deadline. Default: a 16th of the heap, or less if the data leaves less room.',
      minimum: MiB,
      maximum: 1024 * 1024 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_READ_BYTES',
    },
    memoryBytes: {
      type: 'integer',
      description:
        'Memory for keys, values and indexes. At the quota of the smallest member, writes that add data are refused with `MEMORY_FULL`. A small volume lowers the quota. Default: what the container or the machine can hold.',
      minimum: MiB,
      maximum: 1024 * 1024 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_LIMITS_MEMORY_BYTES',
    },
    connections: {
      type: 'integer',
      description:
        "Clients that may be connected at once, by the node's own socket and by HTTP upgrades together.",
      default: 256,
      minimum: 1,
      maximum: 65_535,
      'x-env': 'CONCORD_LIMITS_CONNECTIONS',
    },
  },
} as const satisfies Schema

const requests = {
  title: 'RequestsOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    keepMs: {
      type: 'integer',
      description: 'How long a `requestId` is remembered: a retry within this time applies once.',
      default: 600_000,
      minimum: 1000,
      maximum: 86_400_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_REQUESTS_KEEP_MS',
    },
    max: {
      type: 'integer',
      description:
        'Most `requestId`s remembered. When the table is full new ones are refused; none is dropped early.',
      default: 100_000,
      minimum: 1,
      maximum: 1_000_000,
      'x-env': 'CONCORD_REQUESTS_MAX',
    },
  },
} as const satisfies Schema

const raft = {
  title: 'RaftOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    electionTimeoutMs: {
      type: 'integer',
      description:
        'A follower that has heard no leader for this long, or up to twice this long, asks for votes. Longer than `leaseMs`.',
      default: 1000,
      minimum: 50,
      maximum: 60_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_RAFT_ELECTION_TIMEOUT_MS',
    },
    heartbeatMs: {
      type: 'integer',
      description: 'Time between heartbeats; each renews the lease. An unused leader waits up to 250 ms.',
      default: 50,
      minimum: 5,
      maximum: 10_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_RAFT_HEARTBEAT_MS',
    },
    leaseMs: {
      type: 'integer',
      description:
        'How long a round of heartbeats lets the leader answer `leader` reads alone. At least twice `heartbeatMs`.',
      default: 150,
      minimum: 10,
      maximum: 30_000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_RAFT_LEASE_MS',
    },
  },
} as const satisfies Schema

const snapshot = {
  title: 'SnapshotOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    logBytes: {
      type: 'integer',
      description:
        'A snapshot is taken when the log since the last one has grown by this much, or earlier if replaying it would take longer than loading a snapshot.',
      default: 64 * MiB,
      minimum: MiB,
      maximum: 16_384 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_SNAPSHOT_LOG_BYTES',
    },
    keepBytes: {
      type: 'integer',
      description:
        'Log kept behind a snapshot, so that a slow follower needs no snapshot. A data directory keeps less if loading the snapshot is faster than replaying that log. At most `logBytes`.',
      default: 16 * MiB,
      minimum: 0,
      maximum: 16_384 * MiB,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_SNAPSHOT_KEEP_BYTES',
    },
  },
} as const satisfies Schema

const log = {
  title: 'LogOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    level: {
      type: 'string',
      enum: ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'],
      description:
        'Lowest level that is logged. `concord start` and `concord dev` log from `info` on if it is not set.',
      default: 'warn',
      'x-env': 'CONCORD_LOG_LEVEL',
    },
    format: {
      type: 'string',
      enum: ['auto', 'json', 'text'],
      description:
        '`json`: a line of JSON each. `text`: for people. `auto`: text on a terminal, json elsewhere.',
      default: 'auto',
      'x-env': 'CONCORD_LOG_FORMAT',
    },
  },
} as const satisfies Schema

export const configSchema = {
  $schema: 'https://json-schema.org/draft/2020-12/schema',
  title: 'CoreOptions',
  type: 'object',
  additionalProperties: false,
  properties: {
    node: { ...node, description: 'This node.' },
    storage: {
      description:
        "Where the data lives: a directory, PostgreSQL, or `'memory'`, in which case every start is empty.",
      'x-env': 'CONCORD_STORAGE',
      anyOf: [{ type: 'string', const: 'memory' }, storage],
    },
    shared: {
      type: 'boolean',
      description:
        'Several processes of this machine open the same directory: one runs the node, the others are its clients, and one of them takes over when it ends.',
      default: false,
      'x-env': 'CONCORD_SHARED',
    },
    thread: {
      type: 'boolean',
      description:
        '`open()` runs the node on a worker thread, where a busy application does not delay it. `concord start` ignores it.',
      default: false,
      'x-env': 'CONCORD_THREAD',
    },
    cluster,
    reads: { ...reads, description: 'Reads, when the call does not say otherwise.' },
    timeoutMs: {
      type: 'integer',
      description: 'Deadline of a call that does not give its own. Past it the call rejects; it never hangs.',
      default: 5000,
      minimum: 1,
      maximum: longestTimerMs,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_TIMEOUT_MS',
    },
    limits: { ...limits, description: 'Sizes and counts past which a call is refused.' },
    requests: { ...requests, description: 'Retries that apply once.' },
    raft: { ...raft, description: "Raft's timers. Leave them alone unless the network is slow." },
    snapshot: { ...snapshot, description: 'When snapshots are taken and the log is compacted.' },
    log: { ...log, description: "The node's own log." },
    shutdownMs: {
      type: 'integer',
      description:
        '`close()` waits this long for functions under a lock, and what is left of it for calls in progress.',
      default: 10_000,
      minimum: 0,
      maximum: longestTimerMs,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_SHUTDOWN_MS',
    },
    pluginTimeoutMs: {
      type: 'integer',
      description: 'Longest time for one step of one plugin: setup, ready, drain, close.',
      default: 10_000,
      minimum: 1,
      maximum: longestTimerMs,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_PLUGIN_TIMEOUT_MS',
    },
  },
} as const satisfies Schema
