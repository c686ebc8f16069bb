/** Seeds the property tests, so that every run generates the same cases. TEST_SEED=N selects other cases. */
import * as fc from 'fast-check'
import { TEST_SEED } from './options.ts'

fc.configureGlobal({ seed: TEST_SEED })
