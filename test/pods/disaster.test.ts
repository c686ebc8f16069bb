/** Disaster recovery on the real k3s with its add-ons, SeaweedFS and Helm. Each test builds on those before it. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { createRecoverySite, type RecoverySite, recoveryPrograms } from '../../lab/recovery/site.ts'
import {
  cutDuringRestore,
  cutEachServer,
  drill,
  loseAllMachines,
  recover,
  restoreInPlace,
  setUpFirstCluster,
} from '../../lab/recovery/steps.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'disaster recovery with an uploaded image, a Helm release and a volume:'
const programs = recoveryPrograms(process.env)

if (programs === null) leaveOut(NAME, 'K3S_BIN, K3S_IMAGES, WEED_BIN and HELM_BIN')
else
  describeNeeds(['containerd', 'images'], NAME, () => {
    let site: RecoverySite
    beforeAll(async () => {
      site = await createRecoverySite(await cachedProgram(), programs, (line) =>
        process.stderr.write(`${line}\n`),
      )
    })
    afterAll(() => site?.lab.destroy())

    it('the cluster saves its backups to an S3 bucket', () => setUpFirstCluster(site))
    it('a test recovery on separate machines does not affect the running cluster’s shared address or backups', () =>
      drill(site))
    it('after the loss of all machines, three replacement machines with new names report that the cluster can be recovered', () =>
      loseAllMachines(site))
    it('`muster snapshot recover` restores the apps and settings of a lost cluster on new machines', () =>
      recover(site))
    it('a cluster that was recovered from backups serves requests again within 15 s after any one server loses power', async () => {
      expect(Math.max(...(await cutEachServer(site)))).toBeLessThan(15)
    })
    it('every Traefik replica routes to an app again after a datastore restore brings back the app’s deleted namespace', () =>
      restoreInPlace(site))
    it('a datastore restore completes despite a power cut', () => cutDuringRestore(site))
  })
