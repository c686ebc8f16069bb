/** What the scenarios take from the pages. It is apart so that `npm test` can tell that they still have it. */
import { command, shownFile } from '../../lab/manual/pages.ts'

const TUTORIAL = 'docs/getting-started.md'

export const SHOP_FILE = shownFile('docs/new-machines.md', 'token:')

export const SCENARIO = {
  newToken: command(TUTORIAL, 'muster token new'),
  build: command(TUTORIAL, 'sudo muster image build machines.yaml'),
  serve: command(TUTORIAL, 'sudo muster image serve'),
  kubeconfig: command(TUTORIAL, 'muster --cluster shop-12 kubeconfig'),
  upgrade: command(TUTORIAL, 'sudo muster image build machines.yaml &&'),
}
