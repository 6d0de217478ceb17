import type { Server } from 'node:http'
import { NestFactory } from '@nestjs/core'
import { AppModule } from './app.module.js'
import { drain } from './drain.js'
import { ReportService } from './report.service.js'

const app = await NestFactory.create(AppModule)
const server = (await app.listen(process.env['PORT'] ?? 3000, '127.0.0.1')) as Server
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => void stop())
console.log(`listening at ${await app.getUrl()}`)

/** The modules close last, and with them the store: requests and the job still use them. */
async function stop(): Promise<void> {
  if (!server.listening) return
  await Promise.all([drain(server, 10_000), app.get(ReportService).finish()])
  await app.close()
}
