import { Global, Inject, Module, type OnApplicationShutdown } from '@nestjs/common'
import { type Shared, open } from 'concord-kv'

export const DB = Symbol('concord')

const openStore = (): Promise<Shared> =>
  open({ shared: true, storage: { dir: './data' }, plugins: { cache: true, coordination: true } })

@Global()
@Module({ providers: [{ provide: DB, useFactory: openStore }], exports: [DB] })
export class ConcordModule implements OnApplicationShutdown {
  constructor(@Inject(DB) private readonly db: Shared) {}

  /** The last hook of app.close(), which Nest calls for global modules last. */
  async onApplicationShutdown(): Promise<void> {
    await this.db.close()
  }
}
