/** 0.3.0 and this release in one cluster. */
import { LEVEL_16_RELEASE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(LEVEL_16_RELEASE, 16)
