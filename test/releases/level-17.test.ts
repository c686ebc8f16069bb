/** Tests a cluster that mixes 0.6.0 and this release. */
import { LEVEL_17_RELEASE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(LEVEL_17_RELEASE, 17)
