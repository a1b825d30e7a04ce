// The configuration that this process runs with.

import { Button } from '@mantine/core';
import { useState } from 'react';

import { useApi } from '../api';
import { time } from '../format';
import { Answered, Card, Empty, Long, Notice, Page, Yaml } from '../parts';
import { copy } from '../query/export';

const EVERY_MS = 10_000;

export default function ConfigPage() {
  const config = useApi<{ yaml: string; reloadError?: string; notApplied?: { key: string; message: string }[] }>('status/config', {}, EVERY_MS);
  const runtime = useApi<{ reloadConfigSuccess: boolean; lastConfigTime: string }>('status/runtimeinfo', {}, EVERY_MS).data?.data;
  const [said, setSaid] = useState('');
  const text = config.data?.data.yaml;
  const copying = text && (
    <>
      <Button size="compact-sm" variant="default" onClick={() => copy(text).then(() => setSaid('Copied'), (error: Error) => setSaid(`Not copied: ${error.message}`))}>
        Copy
      </Button>
      <span role="status">{said}</span>
    </>
  );
  return (
    <Page title="Configuration" aside={copying}>
      {runtime?.reloadConfigSuccess === false && (
        <Notice tone="bad" title="The last reload failed">
          The last valid version of the refused file stays in force. The configuration below was loaded at {time(Date.parse(runtime.lastConfigTime))}.
          <div className="mono wraps">
            <Long text={config.data?.data.reloadError ?? ''} />
          </div>
        </Notice>
      )}
      {config.data?.data.notApplied?.map(({ key, message }) => (
        <Notice key={key + message} tone="warn" title={`${key} is not in force`}>
          {message}
        </Notice>
      ))}
      <Card>
        <Answered of={config}>
          {({ yaml }) =>
            yaml ? (
              <Yaml of={yaml} label="Configuration as YAML" />
            ) : (
              <Empty title="This server does not show its configuration">It is in the file that --config.file names.</Empty>
            )
          }
        </Answered>
      </Card>
    </Page>
  );
}
