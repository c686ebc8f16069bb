/** Selects the k0s binary under test. See test/k3s/tested-program.ts. */
import { DISABLE_COMPONENTS, SKIP_PREFLIGHT } from '../../lab/k0s/in-namespaces.ts'
import { describeNeedsOn, itNeedsOn, testedProgram } from '../k3s/tested-program.ts'

/** The arguments for a controller without a kubelet. */
const CONTROLLER_ONLY = ['--enable-worker=false', SKIP_PREFLIGHT]

export const testedK0s = testedProgram(
  process.env,
  'K0S',
  () => ({ serverArguments: CONTROLLER_ONLY, settings: { args: CONTROLLER_ONLY } }),
  [SKIP_PREFLIGHT, DISABLE_COMPONENTS],
)
/** The arguments for workers. */
export const agentArguments: readonly string[] = testedK0s.binary === null ? [] : [SKIP_PREFLIGHT]
export const itNeeds = itNeedsOn(testedK0s)
export const describeNeeds = describeNeedsOn(testedK0s)
