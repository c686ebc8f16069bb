/** Tests a cluster that mixes 0.3.0 and this release. */
import { LEVEL_16_RELEASE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(LEVEL_16_RELEASE, 16)
