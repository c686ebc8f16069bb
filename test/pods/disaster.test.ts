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
import { theProgram } from '../e2e/cluster.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'a cluster with an uploaded image, a Helm release and a volume'
const programs = recoveryPrograms(process.env)

if (programs === null) leaveOut(NAME, 'K3S_BIN, K3S_IMAGES, WEED_BIN and HELM_BIN')
else
  describeNeeds(['containerd', 'images'], NAME, () => {
    let site: RecoverySite
    beforeAll(async () => {
      site = await createRecoverySite(await theProgram(), programs, (line) =>
        process.stderr.write(`${line}\n`),
      )
    })
    afterAll(() => site?.lab.destroy())

    it('backs itself up to the bucket', () => openShop(site))
    it('keeps its address and backups during a drill', () => drill(site))
    it('is offered for recovery by three new machines with other names', () => loseAllMachines(site))
    it('comes back with one command', () => recover(site))
    it('then answers within 15 s of a power cut of any server', async () => {
      expect(Math.max(...(await cutEachServer(site)))).toBeLessThan(15)
    })
    it('routes to a deleted namespace on every Traefik after a restore in place', () => restoreInPlace(site))
    it('finishes a restore after a power cut', () => cutDuringRestore(site))
  })
