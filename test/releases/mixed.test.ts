/** The previous release and this one in one cluster. */
import { RELEASE_BEFORE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(RELEASE_BEFORE, 16)
