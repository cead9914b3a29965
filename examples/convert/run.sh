#!/bin/sh
remuda submit --each-file 'wav/*.wav' --output out.flac --get 'flac/{stem}.flac' -- flac -s -o out.flac {file}
