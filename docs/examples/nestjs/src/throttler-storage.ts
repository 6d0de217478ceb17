import type { ThrottlerStorage } from '@nestjs/throttler'
import type { Store } from 'concord-kv'

/** The throttler passes milliseconds and expects seconds. Its key already includes the route and the throttler's name. */
export const throttlerStorage = (db: Store): ThrottlerStorage => ({
  async increment(key, ttlMs, limit, blockMs) {
    const { ok, used, resetMs } = await db.limit(`nest/${key}`, {
      algorithm: 'sliding-window',
      limit,
      window: ttlMs / 1000,
      blockFor: blockMs / 1000,
    })
    const seconds = Math.ceil(resetMs / 1000)
    return {
      totalHits: ok ? used : limit + 1,
      timeToExpire: seconds,
      isBlocked: !ok,
      timeToBlockExpire: ok ? 0 : seconds,
    }
  },
})
