import { Inject, Injectable, Logger, type OnApplicationBootstrap } from '@nestjs/common'
import type { Schedule, ScheduledRun, Store } from 'concord-kv'
import { DB } from './concord.module.js'

const { REPORT_CRON = '0 3 * * *' } = process.env

@Injectable()
export class ReportService implements OnApplicationBootstrap {
  private readonly logger = new Logger(ReportService.name)
  private schedule: Schedule | undefined

  constructor(@Inject(DB) private readonly db: Store) {}

  async onApplicationBootstrap(): Promise<void> {
    this.schedule = await this.db.schedule('report', REPORT_CRON, (run) => this.report(run), {
      timeZone: 'Europe/Berlin',
      onError: (error) => this.logger.error(error),
    })
  }

  /** Starts no more runs in this process, and gives a running job 30 s. */
  async finish(): Promise<void> {
    await this.schedule?.close({ interrupt: false, timeoutMs: 30_000 })
  }

  private async report({ plannedAt, guard }: ScheduledRun): Promise<void> {
    const orders = (await this.db.get<number>('orders')) ?? 0
    await this.db.put(`reports/${plannedAt.toISOString()}`, { orders }, { guard, ttl: 30 * 86_400 })
    this.logger.log(`stored the report of ${plannedAt.toISOString()}`)
  }
}
