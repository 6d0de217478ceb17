import { CacheInterceptor } from '@nestjs/cache-manager'
import { Controller, Get, Inject, Post, UseInterceptors } from '@nestjs/common'
import { Throttle } from '@nestjs/throttler'
import type { Store } from 'concord-kv'
import { DB } from './concord.module.js'

@Controller()
export class ShopController {
  constructor(@Inject(DB) private readonly db: Store) {}

  @Get('prices')
  @UseInterceptors(CacheInterceptor)
  prices(): object {
    return { tea: 3, computedBy: process.pid }
  }

  // Five attempts in ten minutes, then none for an hour. A real application also checks a password.
  @Post('login')
  @Throttle({ default: { limit: 5, ttl: 600_000, blockDuration: 3_600_000 } })
  login(): void {}

  @Post('orders')
  async order(): Promise<void> {
    await this.db.increment('orders')
  }
}
