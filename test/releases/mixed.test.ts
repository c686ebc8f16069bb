/** Tests a cluster that mixes the previous release and this release. */
import { RELEASE_BEFORE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(RELEASE_BEFORE, 16)
