/**
 * Compiles only while every member of a library's interface for stores, optional or not, is implemented or listed here.
 * `npm run typecheck` names a new member: implement it, or list it with the reason why it is left out.
 */
import type { FastifyRateLimitStore } from '@fastify/rate-limit'
import type { SessionStore as StoreOfFastify } from '@fastify/session'
import type { ThrottlerStorage } from '@nestjs/throttler'
import type { Provider } from '@openfeature/server-sdk'
import type { SecondaryStorage } from 'better-auth'
import type { Store as RateLimitStore } from 'express-rate-limit'
import type { Store as SessionStore } from 'express-session'
import type { KeyvStorageAdapter } from 'keyv'
import type { KeyvStoreAdapter } from 'keyv-5'
import type { EventEmitter } from 'node:events'
import type { IRateLimiterStoreOptions } from 'rate-limiter-flexible'
import type { ClusterAdapter } from 'socket.io-adapter'
import type { Driver } from 'unstorage'
import type { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import type { rateLimitStore } from '../../../runtime/adapters/express-rate-limit.ts'
import type { RateLimitStore as FastifyCounts } from '../../../runtime/adapters/fastify-rate-limit.ts'
import type { FastifySessionStore } from '../../../runtime/adapters/fastify-session.ts'
import type { keyv5Store, keyvStore } from '../../../runtime/adapters/keyv.ts'
import type { flagProvider } from '../../../runtime/adapters/openfeature.ts'
import type { RateLimiterOptions } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import type { MountedDriver } from '../../../runtime/adapters/unstorage.ts'

/** Takes a note for each member of `Theirs` that `Ours` lacks. */
function compare<Theirs, Ours = object>(_notes: Record<Exclude<keyof Theirs, keyof Ours>, string>): void {}

/** Stands for an implementation whose type is the library's own, and so proves nothing. */
type Implements<Name extends string> = Record<Name, unknown>

compare<RateLimitStore, ReturnType<typeof rateLimitStore>>({
  resetAll: 'the middleware never calls it',
  shutdown: 'the application closes the store',
})

compare<
  SessionStore,
  EventEmitter &
    Implements<'get' | 'set' | 'destroy' | 'touch' | 'all' | 'length' | 'clear' | 'createSession'>
>({
  load: 'inherited',
  regenerate: 'inherited',
})

compare<StoreOfFastify, FastifySessionStore>({})

compare<FastifyRateLimitStore, FastifyCounts>({})

// The limiter inherits its methods, but refuses options that it does not know.
compare<IRateLimiterStoreOptions, RateLimiterOptions>({
  storeClient: 'the argument db',
  storeType: 'for other databases',
  dbName: 'for other databases',
  tableName: 'for other databases',
  tableCreated: 'for other databases',
})

compare<SecondaryStorage, ReturnType<typeof secondaryStorage>>({})

compare<KeyvStorageAdapter, ReturnType<typeof keyvStore>>({})

compare<KeyvStoreAdapter, ReturnType<typeof keyv5Store>>({
  setMany: 'keyv makes the single calls',
  deleteMany: 'keyv makes the single calls',
})

compare<Driver, MountedDriver>({
  getItems: 'unstorage makes the single calls',
  watch: 'unstorage reports its own changes, and db.watch those of other processes',
  getInstance: 'unstorage never calls it',
  options: 'unstorage never reads it',
})

compare<Provider, ReturnType<typeof flagProvider>>({
  status: 'the SDK keeps the status',
  domainScoped: 'one provider can serve several domains',
  hooks: 'an evaluation needs none',
  track: 'Concord records no analytics',
})

// An inherited method may act on one server alone, so each new one needs a look.
compare<
  ClusterAdapter,
  EventEmitter &
    Implements<'close' | 'serverCount' | 'addAll' | 'del' | 'delAll' | 'broadcast' | 'broadcastWithAck'> &
    Implements<'fetchSockets' | 'addSockets' | 'delSockets' | 'disconnectSockets' | 'serverSideEmit'> &
    Implements<'persistSession' | 'restoreSession'>
>({
  init: 'the constructor joins the other servers',
  nsp: 'inherited',
  rooms: 'of this server',
  sids: 'of this server',
  socketRooms: 'of this server',
  sockets: "of this server, as in Socket.IO's ClusterAdapter",
})

// The storage of the NestJS guide.
compare<ThrottlerStorage, Implements<'increment'>>({})
