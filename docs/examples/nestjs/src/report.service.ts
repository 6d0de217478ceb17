import { Inject, Injectable, Logger, type OnApplicationBootstrap, type OnModuleDestroy } from '@nestjs/common'
import type { Schedule, ScheduledRun, Store } from 'concord-kv'
import { DB } from './concord.module.js'

const { REPORT_CRON = '0 3 * * *' } = process.env

@Injectable()
export class ReportService implements OnApplicationBootstrap, OnModuleDestroy {
  private readonly logger = new Logger(ReportService.name)
  private schedule: Schedule | undefined

  constructor(@Inject(DB) private readonly db: Store) {}

  async onApplicationBootstrap(): Promise<void> {
    this.schedule = await this.db.schedule('report', REPORT_CRON, (run) => this.report(run), {
      timeZone: 'Europe/Berlin',
      onError: (error) => this.logger.error(error),
    })
  }

  /** The first hook of a shutdown, so that no run starts while Nest closes what the job uses. */
  async onModuleDestroy(): Promise<void> {
    await this.schedule?.close()
  }

  private async report({ plannedAt, guard }: ScheduledRun): Promise<void> {
    const orders = (await this.db.get<number>('orders')) ?? 0
    await this.db.put(`reports/${plannedAt.toISOString()}`, { orders }, { guard, ttl: 30 * 86_400 })
    this.logger.log(`stored the report of ${plannedAt.toISOString()}`)
  }
}
