// Decides which types the reference describes. In place of any other type, it shows the names of the type's fields.

/** The types that have a heading, by the section or method that they follow. */
export const TYPES_AFTER: Readonly<Record<string, readonly string[]>> = {
  'Common options': [
    'CallOptions',
    'ReadOptions',
    'GuardedOptions',
    'WriteOptions',
    'OperationOptions',
    'Consistency',
  ],
  'db.getEntry': ['Entry'],
  'db.putIf': ['ConditionalResult'],
  'db.txn': ['TxnOperation'],
  'db.entries': ['Entries'],
  'db.on': ['ConcordEvents'],
  'db.watch': ['WatchBatch'],
  'db.mirror': ['Mirror', 'MirrorEvents'],
  'db.subscribe': ['MessageSubscription'],
  "db.plugin('event-stream').subscribe": ['Subscription'],
  'db.lock': ['HeldLock', 'Lock'],
  'db.elect': ['Candidacy'],
  'db.observeLeader': ['LeaderObserver'],
  'db.limit': ['LimitAlgorithm', 'LimitResult'],
  'db.register': ['Registration'],
  'db.schedule': ['ScheduledRun', 'Schedule'],
  'db.cache': ['Cache'],
  'db.query': ['Selection', 'Filter', 'Comparison', 'Order', 'Found'],
  'db.tokens.create': ['Grant'],
  'db.audit.query': ['AuditFilter', 'AuditEntries'],
}

/** Of the types with a heading, these are what a caller passes. The others are results, whose fields get less text. */
export const isInput = (name: string): boolean =>
  /Options$|^(?:Selection|Comparison|Grant|AuditFilter)$/.test(name)

/** Their names tell a reader more than their definitions would. */
const PLAIN_NAMES =
  /^(?:Key|Value|Revision|Store|Remote|Transaction|Concord|ConfigWith|ServiceOf|ClientPlugin|Log|StandardSchema|StartedSpan|SpanAttributes|Ordered|Compression)$/

export const hasHeading = (name: string): boolean => Object.values(TYPES_AFTER).flat().includes(name)

export const keepsItsName = (name: string): boolean => hasHeading(name) || PLAIN_NAMES.test(name)

/** Whether the name of a parameter or field already tells this type, as in `key: Key`. */
export const isObvious = (type: string): boolean =>
  /^(?:|string|number|boolean|unknown|Key|Value|Revision|AbortSignal|Consistency|Ordered|By|[A-Z])(?: \| (?:null|undefined))?$/.test(
    type,
  )
