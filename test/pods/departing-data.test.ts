/** Runs the checks of rule 33 on the real k3s, with a local-path volume. */
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { createCluster } from '../e2e/cluster.ts'
import { checkDepartingData } from '../k3s/departing-data-checks.ts'
import { K3S_LAB } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const ACKNOWLEDGED = '/var/lib/acknowledged'

/** Once a row is on the volume, the app also writes it to a file of its machine. */
const LEDGER_APP = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger, namespace: default}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: ledger
          image: ${/image: (\S+)/.exec(EXAMPLE_APP)?.[1]}
          command: [busybox, sh, -ec]
          args:
            - |
              while read row </proc/sys/kernel/random/uuid; do
                echo $row >>/data/rows; busybox sync /data/rows; echo $row >>/acknowledged/rows; busybox sleep 0.5
              done
          volumeMounts: [{name: data, mountPath: /data}, {name: acknowledged, mountPath: /acknowledged}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: ledger}}
        - {name: acknowledged, hostPath: {path: ${ACKNOWLEDGED}, type: DirectoryOrCreate}}
`

describeNeeds(['containerd', 'images'], 'in a cluster without off-site backups,', () =>
  checkDepartingData({
    async createCluster() {
      const cluster = await createCluster({
        ...K3S_LAB,
        name: 'departing-data',
        hosts: 3,
        distribution: 'k3s',
        settings: { bin: testedK3s.binary, args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns'] },
      })
      await supplyAddOns(cluster.lab, testedK3s.images ?? '')
      return cluster
    },
    manifest: LEDGER_APP,
    acknowledgedOn: async (host) =>
      (await host.exec(['cat', `${ACKNOWLEDGED}/rows`])).stdout.match(/\S+/g) ?? [],
  }),
)
