/** Tests a cluster that mixes the previous release and this release. */
import { PREVIOUS_RELEASE } from '../../lab/machines/released.ts'
import { testMixedCluster } from './mixed-scenarios.ts'

testMixedCluster(PREVIOUS_RELEASE, 18)
