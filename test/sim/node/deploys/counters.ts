/** Counts of a run of deploys: steps and faults that took effect, calls that were checked, and states that were reached. */

export function createCounters() {
  return {
    surge: 0,
    unavailable: 0,
    blueGreen: 0,
    scale: 0,
    scaledToOne: 0,
    demote: 0,
    promote: 0,
    restartAll: 0,
    loseAll: 0,
    kill: 0,
    pause: 0,
    partition: 0,
    isolation: 0,
    faultsInFounding: 0,
    faultsInDeploys: 0,
    // Instances.
    started: 0,
    stopped: 0,
    leadersStopped: 0,
    leadersFailed: 0,
    addressesReused: 0,
    returned: 0,
    rejoined: 0,
    // Calls, by outcome.
    writes: 0,
    reads: 0,
    orderlyCalls: 0,
    refused: 0,
    unknown: 0,
    // States that must be reached.
    majorityLeft: 0,
    majorityLost: 0,
    settled: 0,
    fiveVoters: 0,
    zonesCompared: 0,
    choicesKept: 0,
  }
}

export type Counters = ReturnType<typeof createCounters>

/** Minimum counts per ten million events (about 500 seeds): at most a quarter of what such a run reaches. */
export const expected: Partial<Counters> = {
  surge: 28,
  unavailable: 34,
  blueGreen: 32,
  scale: 81,
  scaledToOne: 22,
  demote: 23,
  promote: 19,
  restartAll: 10,
  loseAll: 5,
  kill: 72,
  pause: 32,
  partition: 32,
  isolation: 8,
  faultsInFounding: 24,
  faultsInDeploys: 18,
  leadersStopped: 130,
  leadersFailed: 64,
  addressesReused: 130,
  returned: 110,
  rejoined: 27,
  writes: 12_000,
  reads: 5800,
  orderlyCalls: 8200,
  unknown: 100,
  majorityLeft: 78,
  majorityLost: 33,
  fiveVoters: 150,
  zonesCompared: 90,
  choicesKept: 26,
}
