import { CacheModule } from '@nestjs/cache-manager'
import { Module } from '@nestjs/common'
import { APP_GUARD } from '@nestjs/core'
import { ThrottlerGuard, ThrottlerModule } from '@nestjs/throttler'
import type { Store } from 'concord-kv'
import { keyvStore } from 'concord-kv/adapters/keyv'
import { Keyv } from 'keyv'
import { ConcordModule, DB } from './concord.module.js'
import { ReportService } from './report.service.js'
import { ShopController } from './shop.controller.js'
import { throttlerStorage } from './throttler-storage.js'

// The cache outlives a deploy. Set RELEASE to your version, so that new code never serves the responses of old code.
// cache-manager's del() then reaches only this release; db.cache('nest').clear() reaches them all.
const namespace = `nest${process.env['RELEASE'] ?? ''}`

@Module({
  imports: [
    ConcordModule,
    CacheModule.registerAsync({
      inject: [DB],
      useFactory: (db: Store) => ({
        stores: [new Keyv(keyvStore(db, { cache: 'nest' }), { namespace })],
        ttl: 600_000,
      }),
    }),
    ThrottlerModule.forRootAsync({
      inject: [DB],
      useFactory: (db: Store) => ({
        throttlers: [{ limit: 100, ttl: 60_000 }],
        storage: throttlerStorage(db),
      }),
    }),
  ],
  controllers: [ShopController],
  providers: [ReportService, { provide: APP_GUARD, useClass: ThrottlerGuard }],
})
export class AppModule {}
