import { type Case, together } from './measure.ts'

export interface Server {
  cpuMicros(): Promise<number>
}

/** CPU time that all threads of this process have used. */
export function processMicros(): number {
  const { user, system } = process.cpuUsage()
  return user + system
}

/** The CPU time of a call in this process and in the server, with all of their threads. */
export async function cpuPerCall(each: Case, calls: number, server: Server): Promise<Record<string, number>> {
  await each.prepare?.(calls)
  let at = 0
  const work = { next: () => (at < calls ? at++ : -1) }
  const serverFrom = await server.cpuMicros()
  const clientFrom = processMicros()
  await together(each, () => work)
  return {
    [`${each.id}: client CPU, µs`]: (processMicros() - clientFrom) / calls,
    [`${each.id}: server CPU, µs`]: ((await server.cpuMicros()) - serverFrom) / calls,
  }
}
