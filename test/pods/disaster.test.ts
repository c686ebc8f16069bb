/** Disaster recovery on the real k3s with its add-ons, SeaweedFS and Helm. Each test builds on those before it. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { createRecoverySite, type RecoverySite, recoveryPrograms } from '../../lab/recovery/site.ts'
import {
  cutDuringRestore,
  cutEachServer,
  drill,
  loseAllMachines,
  openShop,
  recover,
  restoreInPlace,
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

    it('a cluster with apps backs itself up to the bucket', () => openShop(site))
    it('the original cluster keeps its shared address and backups during a recovery drill', () => drill(site))
    it('three new machines with different names offer to recover the lost cluster', () =>
      loseAllMachines(site))
    it('the lost cluster is recovered with one command', () => recover(site))
    it('the recovered cluster answers within 15 s of a power cut on any server', async () => {
      expect(Math.max(...(await cutEachServer(site)))).toBeLessThan(15)
    })
    it('after a datastore restore in the same cluster brings back a deleted namespace, every Traefik replica routes to it again', () =>
      restoreInPlace(site))
    it('a restore finishes after a power cut', () => cutDuringRestore(site))
  })
