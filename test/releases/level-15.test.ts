/** 0.2.0 and this release in one cluster, at format level 15. */
import { LEVEL_15_RELEASE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(LEVEL_15_RELEASE, 15)
