/** Runs the checks of rule 33 on the fake k3s. test/pods/departing-data.test.ts runs them on the real one. */
import { MANIFEST, parseLog } from '../../lab/operator/ledger/app.ts'
import { createK3sCluster } from './clusters.ts'
import { checkDepartingData } from './departing-data-checks.ts'
import { describeNeeds } from './tested-program.ts'

describeNeeds(['fake'], 'in a cluster without off-site backups,', () =>
  checkDepartingData({
    createCluster: () => createK3sCluster({ name: 'departing-data', hosts: 3 }),
    manifest: MANIFEST,
    acknowledgedOn: async (host) =>
      parseLog((await host.exec(['cat', '/run/ledger.log'])).stdout, host.name).flatMap((event) =>
        event.kind === 'acknowledged' ? event.row : [],
      ),
  }),
)
