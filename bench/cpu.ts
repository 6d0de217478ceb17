/** CPU time that all threads of this process have used. */
export function processMicros(): number {
  const { user, system } = process.cpuUsage()
  return user + system
}
