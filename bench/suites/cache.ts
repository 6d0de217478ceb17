/** The plugin `cache`. */
import { hitRates } from '../cache/hit-rates.ts'
import { ratesBesideRedis } from '../cache/rates.ts'
import { storageCosts } from '../cache/storage.ts'
import { inSequence, type Suite } from '../suite.ts'

export const cacheSuite: Suite = inSequence([ratesBesideRedis, hitRates, storageCosts])
