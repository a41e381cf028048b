#!/bin/sh
export TOKEN='hidden $token'
pm2 delete miner || true
pm2 start neurons/miner.py --name miner --interpreter python3 --cwd app \
  --kill-timeout 45000 --time --update-env --watch -- \
  --netuid 33 --wallet.name owner --wallet.hotkey m2 --axon.port 8200 --token "$TOKEN" --price '$5' 2>&1
